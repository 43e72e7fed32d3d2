import js from "@eslint/js";

/** What parses a string as HTML. Keys and values are text, never markup. */
const MARKUP = [
  "innerHTML",
  "outerHTML",
  "insertAdjacentHTML",
  "setHTMLUnsafe",
  "parseHTMLUnsafe",
  "parseFromString",
  "createContextualFragment",
  "srcdoc",
  "writeln",
];

const message = "Build elements with dom.js, so that data stays text.";

export default [
  { ignores: ["web/vendor"] },
  js.configs.recommended,
  {
    rules: {
      // tsc knows the globals.
      "no-undef": "off",
      "no-restricted-syntax": [
        "error",
        { selector: `Identifier[name=/^(${MARKUP.join("|")})$/]`, message },
        { selector: `Literal[value=/^(${MARKUP.join("|")})$/]`, message },
      ],
      "no-restricted-properties": ["error", { object: "document", property: "write", message }],
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-script-url": "error",
      eqeqeq: "error",
      "prefer-const": "error",
      "max-len": ["error", 100],
      "max-lines": ["error", 500],
      "max-lines-per-function": ["error", 70],
    },
  },
];

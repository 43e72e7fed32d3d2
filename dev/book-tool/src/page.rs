//! A Markdown file with its code blocks, headings and links.

use std::ops::Range;
use std::path::Path;

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

/// A mistake at a line of a page.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}:{line}: {message}")]
pub struct Fault {
    /// The page, relative to the repository's root.
    pub path: String,
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong.
    pub message: String,
}

/// A fenced code block.
#[derive(Clone, Debug)]
pub struct Block {
    /// The word after the opening fence.
    pub language: String,
    /// The lines between the fences.
    pub text: String,
    /// Its bytes in the page, fences included.
    pub span: Range<usize>,
}

/// A link or an image.
#[derive(Clone, Debug)]
pub struct Link {
    /// The destination as written.
    pub target: String,
    /// The alternative text, if it is an image.
    pub alt: Option<String>,
    /// The bytes of the whole link in the page.
    pub span: Range<usize>,
}

/// A parsed Markdown file.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// Its path, relative to the repository's root.
    pub path: String,
    /// Its text.
    pub text: String,
    /// Its fenced code blocks, in order.
    pub blocks: Vec<Block>,
    /// The level and text of its headings, in order.
    pub headings: Vec<(usize, String)>,
    /// Its links and images, in order.
    pub links: Vec<Link>,
}

impl Page {
    /// Reads the file at `path` below `root`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(root: &Path, path: &str) -> Result<Page, Fault> {
        match std::fs::read_to_string(root.join(path)) {
            Ok(text) => Ok(Page::parse(path, &text)),
            Err(error) => Err(Page::parse(path, "").fault(0, format!("failed to read: {error}"))),
        }
    }

    /// Parses `text` as the file at `path`.
    #[must_use]
    pub fn parse(path: &str, text: &str) -> Page {
        let mut page = Page { path: path.to_owned(), text: text.to_owned(), ..Page::default() };
        // The text since the last heading or code block began.
        let mut inner = String::new();
        let mut language = None;
        // The place of the open image among the links, and of its text in `inner`.
        let mut image = None;
        for (event, span) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Heading { .. }) => inner.clear(),
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(name))) => {
                    language = Some(name.to_string());
                    inner.clear();
                }
                Event::Start(Tag::Link { dest_url, .. }) => {
                    page.links.push(Link { target: dest_url.to_string(), alt: None, span });
                }
                Event::Start(Tag::Image { dest_url, .. }) => {
                    image = Some((page.links.len(), inner.len()));
                    page.links.push(Link { target: dest_url.to_string(), alt: None, span });
                }
                Event::End(TagEnd::Image) => {
                    if let Some((at, start)) = image.take()
                        && let Some(link) = page.links.get_mut(at)
                    {
                        link.alt = inner.get(start..).map(str::to_owned);
                    }
                }
                Event::SoftBreak => inner.push(' '),
                Event::Text(text) | Event::Code(text) => inner.push_str(&text),
                Event::End(TagEnd::Heading(level)) => {
                    page.headings.push((level as usize, inner.clone()));
                }
                Event::End(TagEnd::CodeBlock) => {
                    if let Some(language) = language.take() {
                        page.blocks.push(Block { language, text: inner.clone(), span });
                    }
                }
                _ => {}
            }
        }
        page
    }

    /// The code blocks of one language.
    pub fn blocks_of<'a>(&'a self, language: &'a str) -> impl Iterator<Item = &'a Block> {
        self.blocks.iter().filter(move |block| block.language == language)
    }

    /// The text before the byte at `offset`.
    #[must_use]
    pub fn before(&self, offset: usize) -> &str {
        self.text.get(..offset).unwrap_or_default()
    }

    /// A fault on the line that contains the byte at `offset`.
    #[must_use]
    pub fn fault(&self, offset: usize, message: impl Into<String>) -> Fault {
        let line = self.before(offset).matches('\n').count() + 1;
        Fault { path: self.path.clone(), line, message: message.into() }
    }

    /// Whether a heading has this anchor, as GitHub and mdBook derive it.
    #[must_use]
    pub fn has_anchor(&self, anchor: &str) -> bool {
        self.headings.iter().any(|(_, heading)| {
            let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            kept.collect::<String>().replace(' ', "-").to_lowercase() == anchor
        })
    }
}

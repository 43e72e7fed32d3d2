//! A [`Definition`] from typed parts, in place of the words of FT.CREATE.

use bytes::Bytes;

use crate::definition::Definition;
use crate::error::Result;
use crate::vector::{METRICS, Metric};

/// Which keys an index covers, and which of their fields.
///
/// ```
/// use neokv_search::{Field, Metric, Schema};
///
/// let definition = Schema::default()
///     .prefix("paper:")
///     .field(Field::text("title").weight(2.0))
///     .field(Field::number("year"))
///     .field(Field::vector("embedding", 384, Metric::Cosine))
///     .build()?;
/// assert!(definition.covers(b"paper:1"));
/// # Ok::<(), neokv_search::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Schema {
    prefixes: Vec<Bytes>,
    fields: Vec<Field>,
}

impl Schema {
    /// Covers the keys with this prefix. Without any prefix, it covers all keys.
    #[must_use]
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Schema {
        self.prefixes.push(prefix.into());
        self
    }

    /// Indexes one more field.
    #[must_use]
    pub fn field(mut self, field: Field) -> Schema {
        self.fields.push(field);
        self
    }

    /// Checks it.
    ///
    /// # Errors
    /// It has no field, two with one name, or one that is beyond a limit.
    pub fn build(self) -> Result<Definition> {
        let mut words = Vec::new();
        for prefix in self.prefixes {
            words.extend(["PREFIX".into(), "1".into(), prefix]);
        }
        for (number, field) in self.fields.into_iter().enumerate() {
            // Without these words between them, a field named `weight` would be taken for an option
            // of the one before.
            words.push("SCHEMA".into());
            words.extend((number > 0).then(|| "ADD".into()));
            words.extend(field.into_words()?);
        }
        Definition::parse(&words)
    }
}

/// A field of a [`Schema`].
#[derive(Clone, Debug)]
pub struct Field {
    name: String,
    /// Its type, with the words that must follow that.
    kind: Vec<String>,
    weight: Option<f64>,
}

impl Field {
    /// English text. A query finds its words and their other forms, and ranks by BM25.
    pub fn text(name: &str) -> Field {
        Field::new(name, "TEXT")
    }

    /// Exact values, separated by commas: `@name:{value}`. Case is ignored.
    pub fn tag(name: &str) -> Field {
        Field::new(name, "TAG")
    }

    /// A number: `@name:[from to]`.
    pub fn number(name: &str) -> Field {
        Field::new(name, "NUMERIC")
    }

    /// A place, written `longitude,latitude`: `@name:[longitude latitude radius km]`.
    pub fn place(name: &str) -> Field {
        Field::new(name, "GEO")
    }

    /// A vector of `f32`, in an HNSW graph: `*=>[KNN count @name $parameter]`.
    pub fn vector(name: &str, dimensions: usize, metric: Metric) -> Field {
        let (metric, _) = METRICS.iter().find(|it| it.1 == metric).expect("each metric has a name");
        let kind = format!("VECTOR HNSW 6 TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC {metric}");
        Field::new(name, &kind)
    }

    /// Multiplies what the words of a text add to a score.
    #[must_use]
    pub fn weight(self, weight: f64) -> Field {
        Field { weight: Some(weight), ..self }
    }

    fn new(name: &str, kind: &str) -> Field {
        Field { name: name.into(), kind: kind.split(' ').map(String::from).collect(), weight: None }
    }

    fn into_words(self) -> Result<Vec<Bytes>> {
        if self.weight.is_some() && self.kind != ["TEXT"] {
            return crate::error::invalid(format!("{} is no text, so it has no weight", self.name));
        }
        let weight = self.weight.into_iter().flat_map(|it| ["WEIGHT".into(), it.to_string()]);
        Ok([self.name].into_iter().chain(self.kind).chain(weight).map(Bytes::from).collect())
    }
}

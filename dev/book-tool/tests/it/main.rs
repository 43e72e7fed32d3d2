//! The book against the real programs, and the tool against pages with mistakes.

#[cfg(test)]
mod chapters;
#[cfg(test)]
mod diagrams;
#[cfg(test)]
mod figures;
#[cfg(test)]
mod mistakes;
#[cfg(test)]
mod pages;

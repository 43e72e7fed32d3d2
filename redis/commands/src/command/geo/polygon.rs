//! The area of `BYPOLYGON`. Its edges are straight on a map of longitudes and latitudes.

use super::area::{Bounds, DEGREE};
use super::grid::Point;
use super::words;
use crate::command::{Args, args};
use crate::error::CommandError;

/// Every member near a polygon is tested against every edge, also in apply.
const MAX_VERTICES: usize = 1024;

/// Testing this many edges counts as one step of work.
const EDGES_PER_STEP: usize = 32;

/// At least three vertices. The last one is joined to the first.
pub struct Polygon(Vec<Point>);

impl Polygon {
    /// Reads `count longitude latitude ...`, and returns the words after it too.
    pub fn parse(words: &Args) -> Result<(Polygon, &Args), CommandError> {
        let count = neokv_resp::parse_integer(args::get(words, 0)?);
        let count = count.and_then(|count| i32::try_from(count).ok());
        let count = count.ok_or_else(|| CommandError::custom("ERR invalid number of vertices"))?;
        let count = usize::try_from(count).unwrap_or(0);
        if count < 3 || count > (words.len() - 1) / 2 {
            let text = "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices";
            return Err(CommandError::custom(text));
        }
        if count > MAX_VERTICES {
            let text = format!("ERR GEOSEARCH BYPOLYGON can have at most {MAX_VERTICES} vertices");
            return Err(CommandError::unsupported(text));
        }
        let vertices = args::pairs(words, 1).take(count).map(|(x, y)| words::point(x, y));
        Ok((Polygon(vertices.collect::<Result<_, _>>()?), args::rest(words, 1 + 2 * count)))
    }

    /// The steps of work that it takes to test one point.
    pub fn steps_per_point(&self) -> u64 {
        (self.0.len() / EDGES_PER_STEP) as u64
    }

    /// The mean of the vertices in space, projected onto the surface. Distances count from here.
    pub fn center(&self) -> Point {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for vertex in &self.0 {
            let (longitude, latitude) = (vertex.longitude * DEGREE, vertex.latitude * DEGREE);
            x += libm::cos(latitude) * libm::cos(longitude);
            y += libm::cos(latitude) * libm::sin(longitude);
            z += libm::sin(latitude);
        }
        let latitude = libm::atan2(z, libm::sqrt(x * x + y * y));
        Point::nearest(libm::atan2(y, x) / DEGREE, latitude / DEGREE)
    }

    /// The smallest box of degrees around it.
    pub fn bounds(&self) -> Bounds {
        let none = Bounds { west: f64::MAX, east: f64::MIN, south: f64::MAX, north: f64::MIN };
        self.0.iter().fold(none, |it, vertex| Bounds {
            west: it.west.min(vertex.longitude),
            east: it.east.max(vertex.longitude),
            south: it.south.min(vertex.latitude),
            north: it.north.max(vertex.latitude),
        })
    }

    /// Whether a ray from the point to the east crosses an odd number of edges.
    pub fn contains(&self, point: Point) -> bool {
        let is_crossed = |(from, to): &(&Point, &Point)| {
            let (across, up) = (to.longitude - from.longitude, to.latitude - from.latitude);
            (from.latitude > point.latitude) != (to.latitude > point.latitude)
                && point.longitude < across * (point.latitude - from.latitude) / up + from.longitude
        };
        let previous = self.0.last().into_iter().chain(&self.0);
        !self.0.iter().zip(previous).filter(is_crossed).count().is_multiple_of(2)
    }
}

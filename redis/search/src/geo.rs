//! Positions on the earth.

use crate::words::parse_double;

/// The radius that Redis uses, in metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;

/// Metres per unit.
pub(crate) const UNITS: [(&str, f64); 4] =
    [("m", 1.0), ("km", 1e3), ("mi", 1609.34), ("ft", 0.3048)];

/// A position, in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Place {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

impl Place {
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Place> {
        (longitude.abs() <= 180.0 && latitude.abs() <= 90.0)
            .then_some(Place { longitude, latitude })
    }

    /// Parses `longitude,latitude`. A blank may take the place of the comma.
    pub(crate) fn parse(text: &[u8]) -> Option<Place> {
        let mut parts = text.split(|byte| b", ".contains(byte)).filter(|part| !part.is_empty());
        let place = Place::new(parse_double(parts.next()?)?, parse_double(parts.next()?)?);
        place.filter(|_| parts.next().is_none())
    }

    /// The distance on a sphere, in metres.
    pub(crate) fn distance(self, other: Place) -> f64 {
        let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
        let shrink = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        let sum = haversine(self.latitude - other.latitude)
            + shrink * haversine(self.longitude - other.longitude);
        2.0 * EARTH_RADIUS * sum.sqrt().min(1.0).asin()
    }

    /// The latitudes between which everything within this many metres lies.
    pub(crate) fn band(self, metres: f64) -> (f64, f64) {
        let degrees = (metres / EARTH_RADIUS).to_degrees() + 1e-9;
        (self.latitude - degrees, self.latitude + degrees)
    }
}

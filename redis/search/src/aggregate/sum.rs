//! Sums of doubles that do not depend on the order of the numbers.
//!
//! Stores read their documents in different orders, and each plain addition rounds. So a sum is
//! kept as terms that add up to it exactly, and is rounded once. The terms grow in size and
//! share no binary digit, so there are seldom more than two. This is Shewchuk's method.

/// Adds a number to the terms of a sum.
pub(super) fn add(terms: &mut Vec<f64>, mut number: f64) {
    terms.retain_mut(|term| {
        let sum = number + *term;
        *term = rounding_error(number, *term);
        number = sum;
        // An infinite sum has no error.
        *term != 0.0 && term.is_finite()
    });
    terms.push(number);
}

/// Adds the exact product of two numbers.
pub(super) fn add_product(terms: &mut Vec<f64>, left: f64, right: f64) {
    let product = left * right;
    add(terms, product);
    if product.is_finite() {
        add(terms, left.mul_add(right, -product));
    }
}

/// The double that is nearest to the sum.
pub(super) fn total(terms: &[f64]) -> f64 {
    let mut smaller = terms.iter().rev();
    let mut total = 0.0;
    while let Some(term) = smaller.next() {
        let error = rounding_error(total, *term);
        total += term;
        if error != 0.0 {
            // Halfway between two doubles, the sign of the next term decides.
            let neighbour = total + 2.0 * error;
            let is_halfway = neighbour - total == 2.0 * error;
            let is_beyond = smaller.next().is_some_and(|next| next.signum() == error.signum());
            return if is_halfway && is_beyond { neighbour } else { total };
        }
    }
    total
}

/// What `left + right` loses.
fn rounding_error(left: f64, right: f64) -> f64 {
    let sum = left + right;
    let from_right = sum - left;
    let from_left = sum - from_right;
    (left - from_left) + (right - from_right)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(numbers: &[f64]) -> f64 {
        let mut terms = Vec::new();
        numbers.iter().for_each(|number| add(&mut terms, *number));
        total(&terms)
    }

    #[test]
    fn a_sum_is_the_exact_one_rounded_once() {
        let random = &mut fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let number = |_| i128::from(random.i8(..)) << random.u32(..100);
            let integers = Vec::from_iter((0..6).map(number));
            let doubles = Vec::from_iter(integers.iter().map(|it| *it as f64));
            assert_eq!(sum(&doubles), integers.iter().sum::<i128>() as f64, "{integers:?}");
        }
    }

    #[test]
    fn infinities_absorb_everything_but_each_other() {
        assert_eq!(sum(&[0.1, 1e20, f64::INFINITY, -3.0]), f64::INFINITY);
        assert!(sum(&[f64::NEG_INFINITY, 0.1, f64::INFINITY]).is_nan());
    }
}

//! The pinned hash, the sizes, and the error rate.

use std::collections::BTreeMap;

use super::*;

/// Computed apart from this code, in Python. With other values, stored filters would forget items.
#[test]
fn the_bits_of_an_item_never_change() {
    let filter = Filter::new(0.01, 1_000_000, 2).unwrap();
    let check = |item: &[u8], index: u8, number: u64, bits: &[usize]| {
        let sub_filter = filter.possible_sub_filters().nth(index.into()).unwrap();
        let item = Item::new(item);
        assert_eq!(sub_filter.block_of(item), BlockId { sub_filter: index, number });
        assert_eq!(Vec::from_iter(sub_filter.bits(item)), bits);
    };
    check(b"", 0, 1177, &[1492, 513, 1643, 275, 430, 273, 39, 726]);
    check(b"a", 0, 2741, &[601, 640, 124, 1632, 482, 1088, 243, 561]);
    check(b"user:1000", 1, 2189, &[162, 1370, 628, 1006, 1183, 1395, 838, 1249, 1081, 1515]);
    check(
        &[b'x'; 300],
        3,
        11177,
        &[1668, 8, 102, 1745, 1797, 1708, 533, 358, 1647, 1375, 925, 1262],
    );
}

#[test]
fn rows_have_these_bytes() {
    let mut filter = Filter::new(0.01, 100, 2).unwrap();
    filter.count_item().unwrap();
    let bytes = "3f847ae147ae147b 0000000000000064 0002 0000000000000001".replace(' ', "");
    assert_eq!(hex::encode(filter.encode()), bytes);
    assert_eq!(Filter::decode(&filter.encode()), Ok(filter));

    let id = BlockId { sub_filter: 3, number: 258 };
    assert_eq!(hex::encode(id.encode()), "030000000000000102");
    assert_eq!(BlockId::decode(&id.encode()), Ok(id));

    let mut block = Block::EMPTY;
    [0, 9, 2047].into_iter().for_each(|bit| block.set(bit));
    assert_eq!(hex::encode(block.as_bytes()), format!("8040{}01", "00".repeat(253)));
}

#[test]
fn rows_that_no_encoder_writes_are_refused() {
    let good = Filter::new(0.01, 200, 0).unwrap();
    for bad in [
        Filter { error_rate: f64::NAN, ..good },
        Filter { error_rate: -0.01, ..good },
        Filter { error_rate: 1e-19, ..good },
        Filter { capacity: 0, ..good },
        Filter { expansion: u16::MAX, ..good },
        Filter { items: 201, ..good },
        Filter { items: u64::MAX, expansion: MAX_EXPANSION, ..good },
        Filter { items: u64::MAX, expansion: 1, ..good },
    ] {
        assert!(Filter::decode(&bad.encode()).is_err(), "{bad:?}");
    }
    let check = |sub_filter, number, bytes| {
        good.check_block(&BlockId { sub_filter, number }.encode(), &vec![0; bytes]).is_ok()
    };
    assert!(check(0, 0, 256));
    assert!(!check(0, 1, 256) && !check(1, 0, 256) && !check(0, 0, 255) && !check(0, 0, 257));
}

/// The chance of a false positive, if the items of a block follow a Poisson distribution.
fn error_rate(mean: u16, bits_per_item: u8) -> f64 {
    let mean = f64::from(mean);
    let mut ln_chance = -mean;
    let mut sum = 0.0;
    for items in 1..2000 {
        ln_chance += (mean / f64::from(items)).ln();
        let unset = (1.0 - 1.0 / 2048.0_f64).powi(items * i32::from(bits_per_item));
        sum += ln_chance.exp() * (1.0 - unset).powi(bits_per_item.into());
    }
    sum
}

#[test]
fn a_block_takes_as_many_items_as_its_error_rate_allows() {
    for (halvings, items) in (2_u8..).zip(ITEMS_PER_BLOCK) {
        let allowed = 0.5_f64.powi(halvings.into());
        let bits = halvings.min(MAX_BITS_PER_ITEM);
        assert!(error_rate(items, bits) <= allowed, "2^-{halvings}");
        assert!(error_rate(items + 1, bits) > allowed, "2^-{halvings}");
    }
}

#[test]
fn all_sub_filters_together_keep_the_error_rate() {
    for rate in [*ERROR_RATES.start(), 1e-6, 0.01, 0.125, *ERROR_RATES.end()] {
        let filter = Filter::new(rate, 1, 1).unwrap();
        let rates = filter.possible_sub_filters().map(|it| filter.halvings(it.index));
        let rates = Vec::from_iter(rates.map(|halvings| 0.5_f64.powi(halvings.into())));
        assert_eq!(rates.len(), usize::from(MAX_SUB_FILTERS));
        assert!(rates.iter().sum::<f64>() <= rate);
    }
}

/// Rates that are powers of two get no help from rounding.
#[test]
fn a_full_filter_has_no_false_negative_and_about_its_error_rate() {
    for (rate, capacity, expansion, items) in [
        (0.25, 20_000, 0, 20_000),
        (1.0 / 128.0, 20_000, 0, 20_000),
        (1.0 / 4096.0, 20_000, 0, 20_000),
        (1.0 / 128.0, 201, 2, 25_527),
        (1.0 / 64.0, 1000, 1, 20_000),
    ] {
        let mut filter = Filter::new(rate, capacity, expansion).unwrap();
        let mut blocks = BTreeMap::new();
        let item = |number: u32| Item::new(format!("user:{number}").as_bytes());
        for item in (0..items).map(item) {
            let sub_filter = filter.count_item().unwrap();
            let block = blocks.entry(sub_filter.block_of(item).encode()).or_insert(Block::EMPTY);
            sub_filter.insert(block, item);
        }
        assert_eq!(filter.capacity(), u64::from(items));
        let has = |item: &Item| {
            filter.sub_filters().any(|it| {
                let block = blocks.get(&it.block_of(*item).encode());
                block.is_some_and(|block| it.contains(block, *item))
            })
        };
        assert!((0..items).map(item).all(|it| has(&it)));
        let queries = if rate < 0.001 { 1_000_000 } else { 100_000 };
        let wrong = (items..items + queries).map(item).filter(has).count();
        let measured = f64::from(u32::try_from(wrong).unwrap()) / f64::from(queries);
        assert!((0.2 * rate..1.2 * rate).contains(&measured), "{measured} for {rate}");
    }
}

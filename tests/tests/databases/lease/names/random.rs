//! Random names, made of text that collations, quoting and templates confuse, each beside a twin
//! that hardly differs.

use std::collections::BTreeSet;

use fastrand::Rng;
use fence_runtime::{ErrorKind, LeaseName, MAX_NAME_BYTES};
use fence_tests::{
    ReadLeases, conformance,
    jobs::token_of,
    owner::{
        Act::{Check, Execute, Progress},
        FOR_GOOD, Owner,
    },
    servers::TestDb,
};

conformance! { on postgres, mysql, mariadb, sqlite:
    each_is_refused_or_kept_apart_from_every_other,
}

/// Pieces of names. Those of one row are the same to some collation or other.
const PIECES: &[&[&str]] = &[
    &["a", "A", "ａ", "ª", "á", "a\u{301}", "à", "ä", "а"],
    &["ss", "ß", "ẞ", "SS", "ſs"],
    &["i", "I", "İ", "ı", "í"],
    &["fi", "ﬁ", "FI"],
    &["σ", "ς", "Σ"],
    &["1", "１", "①", "٣", "01", "1.0", "1e0"],
    &["", "\u{200b}", "\u{feff}", "\u{ad}", "\u{202e}", "\u{200d}", "\u{34f}", "\u{fe0f}"],
    &["a b", "a  b", "a\u{a0}b", "a\u{3000}b"],
    &["👧", "👧🏽", "👦", "👩\u{200d}👧"],
    &["日本", "日\u{200b}本", "にほん"],
    &["'", "''", "’", "\\'", "`", "\""],
    &["\\", "\\\\", "\\x27", "/", "¥"],
    &["%", "%%", "_", "*", "?", "$1", ":a", "@a"],
    &[";", ";;", "--", "/*", "*/", "#", "/*prefix*/"],
    &["{}", "{token}", "{{", "$$", "$fence$"],
    &["NULL", "null", "true", "0x31", "X'31'"],
    &[" ", "\t", "\n", "\0", "\u{1}", "\u{7f}", "\u{85}", "\u{a0}", "\u{2003}", "\u{2028}"],
    &[
        "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
        "ééééééééééééééééééééééééééééééé",
    ],
];

fn one_of<'a>(random: &mut Rng, twins: &[&'a str]) -> &'a str {
    twins[random.usize(..twins.len())]
}

/// A name, and one that differs from it in one piece or in its length.
fn pair(random: &mut Rng) -> [String; 2] {
    let kinds: Vec<_> =
        (0..=random.usize(..5)).map(|_| PIECES[random.usize(..PIECES.len())]).collect();
    let mut pieces: Vec<_> = kinds.iter().map(|twins| one_of(random, twins)).collect();
    let mut name = pieces.concat();
    if random.usize(..4) == 0 {
        // As long as a name may be, or a byte longer.
        name.push_str(&"x".repeat((MAX_NAME_BYTES + random.usize(..2)).saturating_sub(name.len())));
        return [name.clone(), name + "x"];
    }
    let at = random.usize(..pieces.len());
    pieces[at] = one_of(random, kinds[at]);
    [name, pieces.concat()]
}

/// The rules in the documentation of [`LeaseName`], written a second time.
fn is_a_name(name: &str) -> bool {
    let ends = [name.chars().next(), name.chars().next_back()];
    (1..=190).contains(&name.len())
        && name
            .chars()
            .all(|c| !('\0'..='\u{1f}').contains(&c) && !('\u{7f}'..='\u{9f}').contains(&c))
        && ends.into_iter().flatten().all(|c| !c.is_whitespace())
}

async fn each_is_refused_or_kept_apart_from_every_other<D: TestDb>(db: D) {
    db.sql("CREATE TABLE written (round bigint)").await;
    let mut random = fence_tests::seeded_rng();
    // Fewer rounds than elsewhere, because each has some twenty names.
    for round in 0..fence_tests::rounds().div_ceil(10) {
        // A new fence each time: one that has seen the tokens of the last round would report that
        // they begin again.
        let fence = db.fence_as("a").await;
        let mut names = BTreeSet::new();
        for name in (0..12).flat_map(|_| pair(&mut random)) {
            match LeaseName::new(name.clone()) {
                Ok(_) => {
                    assert!(is_a_name(&name), "{name:?}");
                    names.insert(name);
                }
                Err(error) => {
                    assert!(!is_a_name(&name), "{error}");
                    assert_eq!(error.kind(), ErrorKind::Config);
                    let shown: String = name.chars().take(MAX_NAME_BYTES).collect();
                    assert!(error.to_string().contains(&format!("{shown:?}")), "{error}");
                }
            }
        }
        // All are held at the same time: if two names were one lease, the second would be
        // contended.
        let mut owners = Vec::new();
        for name in &names {
            let owner = Owner::start_on::<D>(&fence, "a", name, FOR_GOOD, db.view()).await;
            let owner = owner.unwrap_or_else(|error| panic!("{name:?}: {error}"));
            assert_eq!(owner.token(), 1, "{name:?}");
            owners.push((name, owner));
        }
        let seen: Vec<_> =
            fence.lease_statuses().await.unwrap().into_iter().map(|lease| lease.lease).collect();
        assert_eq!(seen, names.iter().cloned().collect::<Vec<_>>(), "in the order of their bytes");
        // Every third lease expires and is lost, and no other one.
        for (n, (name, owner)) in owners.iter_mut().enumerate() {
            owner.ok(Progress(format!("<{name}>"))).await;
            assert!(n % 3 > 0 || db.expire(name).await, "{name:?}");
        }
        for (n, (name, mut owner)) in owners.into_iter().enumerate() {
            let there =
                fence.lease_status(&LeaseName::new(name.clone()).unwrap()).await.unwrap().unwrap();
            assert_eq!(
                (&there.lease, there.progress),
                (name, Some(super::stored(&format!("<{name}>"))))
            );
            let held = n % 3 > 0;
            assert_eq!(there.remaining.is_some(), held, "{name:?}");
            assert_eq!(owner.run(Check).await.is_ok(), held, "{name:?}");
            let write = owner.run(Execute(format!("INSERT INTO written VALUES ({round})"))).await;
            assert_eq!(write.is_ok(), held, "{name:?}");
            assert_eq!(owner.end().await.is_ok(), held, "{name:?}");
            assert_eq!(fence.run(token_of(name.clone())).await.unwrap(), 2, "{name:?}");
        }
        db.sql("DELETE FROM fenced_job_leases").await;
    }
}

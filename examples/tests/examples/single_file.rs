//! The output of the examples that take no arguments.

fn output_of(name: &str) -> Vec<String> {
    let output = crate::support::example(name).output().expect("the example starts");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

#[test]
fn quickstart_prints_what_the_readme_shows() {
    let block = format!("```console\n{}\n```", output_of("quickstart").join("\n"));
    assert!(include_str!("../../README.md").contains(&block), "{block}");
}

#[test]
fn backfill_resumes_after_a_crash() {
    let expected = [
        "the first replica has crashed in its third batch",
        "200 of 450 prices have the right amount in cents",
        "the service inserts, changes and deletes a price",
        "another replica waits for the lease to expire, and continues",
        "450 of 450 prices have the right amount in cents",
    ];
    assert_eq!(output_of("backfill"), expected);
}

#[test]
fn payout_resumes_between_its_steps() {
    let expected = [
        "bank: pays 2500 cents",
        "the process has died; its last step: debit (1 recorded)",
        "bank: finds the transfer",
        "debits: 1, transfers: 1",
    ];
    assert_eq!(output_of("payout"), expected);
}

#[test]
fn platform_cron_finishes_what_can_be_sent() {
    let lines = output_of("platform_cron");
    let lease = lines.last().unwrap().strip_prefix("unfinished: ").unwrap();
    let expected = [
        &format!("given up: {lease}, failed: the mailbox is closed"),
        "1 sent, 1 postponed, 1 given up",
        "1 sent, 0 postponed, 0 given up",
        &format!("unfinished: {lease}"),
    ];
    assert_eq!(lines, expected);
}

#[test]
fn outbox_publishes_once_despite_a_lost_response() {
    let expected = [
        "broker: publishes order 12",
        "broker: publishes order 35",
        "broker: has already published order 35",
        "broker: refuses order 0",
        "broker: publishes order 99",
    ];
    assert_eq!(output_of("outbox"), expected);
}

#[test]
fn agent_plan_keeps_only_the_newer_plans_outcome() {
    let expected = [
        "plan 1, step 1: notified support",
        "plan 2 arrives while plan 1 waits for a tool",
        "plan 2, step 1: support was already notified",
        "plan 2 fails, because db.log is missing; it is retried",
        "plan 2, step 2: db.log has 3 lines",
        "plan 2, step 3: db.log has 2 lines with deadlock",
        "plan 1, step 2: web.log has 2 lines with 502",
        "plan 1 has lost the lease, and its result is rejected",
        "a retry of plan 1 is skipped",
        "summary of plan 2: support was already notified; db.log has 3 lines; db.log has 2 lines \
         with deadlock",
        "messages sent: 1",
    ];
    assert_eq!(output_of("agent_plan"), expected);
}

#[test]
fn sea_orm_bills_once_through_a_takeover() {
    let expected = ["the stalled run is rejected: true", "invoice 1 for 2026-01, token 3"];
    assert_eq!(output_of("sea_orm"), expected);
}

#[test]
fn shards_are_charged_once_although_one_is_missing() {
    let lines = output_of("shards");
    assert_eq!(lines.len(), 40);
    for (pass, result) in lines.chunks(20).zip([": 1 charged", ": 0 charged"]) {
        assert_eq!(pass.iter().filter(|line| line.ends_with(result)).count(), 19, "{pass:?}");
        assert!(pass.iter().any(|line| line.starts_with("shard13 is skipped")), "{pass:?}");
    }
}

#[test]
fn a_mailing_reaches_each_address_once_through_crashes() {
    let lines = output_of("mailing");
    let [crashes @ .., open, refused, sent, provider] = &lines[..] else { panic!("{lines:?}") };
    assert!(crashes.len() >= 2, "{lines:?}");
    assert_eq!([open, refused, sent], ["open: 1", "refused: 1", "sent: 2000"]);
    assert!(provider.contains("2000 emails to 2000 addresses"), "{provider}");
    assert!(!provider.contains("; 0 repeats"), "{provider}");
}

use crate::base::text::error_line;

/// Each secret stands between `<` and `>`.
#[test]
fn credentials_are_masked() {
    for case in [
        "error sending request for url (https://api.example.com/v1/rates?base=EUR&api_key=<abc>)",
        "GET /v1/maps?key=<AIzaSy>&q=Berlin: 403",
        "https://blob.example.com/a.csv?sv=2024-01-01&sig=<a%2Bb%3D>",
        "https://s3.example.com/a?X-Amz-Credential=<AKIA%2F1>&X-Amz-Signature=<12ab>",
        "https://hooks.example.com/services/T0001/B0002/x9Kq<LmPzR7vTb2WcYd4NfGhJ>: timed out",
        "https://hooks.example.com/services/T0001/B0002/XXXX<XXXXXXXXXXXXXXXXXXXX>.",
        "https://hooks.example.com/123456789012345678901/aB3-<xY_9kLm-Q7r_Zt2-Uv8_Wp4-Hn6>",
        "https://api.example.org/bot1<23456:AAHdqTcvCH1vGWJxfSeofSAs0K5PALDsaw>/sendMessage",
        "https://example.com/hook/9f86<d081884c7d659a2feaa0c55ad015>",
        "https://ping.example.com/3f2b<8c1e-9a4d-4e7b-8c21-5d6f7a8b9c0d>, retrying",
        "https://ping.example.com/0000<0000-0000-4000-8000-000000000000>/fail",
        "https://example.com/a?id=job-<3F2B8C1E-9A4D-4E7B-8C21-5D6F7A8B9C0D>&page=2",
        "https://example.com/a?next=/hook/8402<917365019283746501928374>/invoice.pdf",
        "https://example.com/feeds/9f86<d081884c7d659a2feaa0c55ad015.ics>",
        "https://example.com/hook/8402<917365019283746501928374>",
        "„https://example.com/hook/x9Kq<LmPzR7vTb2WcYd4NfGhJ>“",
        "fetching https://ghp_<16C7e42F292c6912E7710c838347Ae178B4a>@example.com/a.git failed",
        "401 for Bearer <eyJhbGciOi.eyJzdWIiOi.SflKxwRJSM>, retrying",
        "bearer <abcdefghijklmnopqrstuvwx>",
        "Authorization: Basic <dXNlcjpwYXNz> was rejected",
        "authorization:Token <lettersonly>",
        r#"{"authorization": "<Bearer abcdefgh>", "accept": "*/*"}"#,
        "X-Api-Key: <lettersonly> is wrong",
        "token=<lettersonly> user=7",
        "client_secret=<s3cr3t-value>&grant_type=refresh",
        "API key: <sk_live_abcdefghijklmnopqrst>",
        "refresh_token: <1//0gAbC123>",
        "token:<ghp_16C7e42F292c6912E7710c838347>",
        r#"Config { api_key: Some("<plain words>"), password: "<a>", port: 1 }"#,
        r#"body: "{\"access_token\":\"<abcdefgh>\"}""#,
        "{'secretKey': '<abcdefgh>'} secret = '<abcdefgh>'",
        "AccountName=files;AccountKey=<abc+def/ghi==>;Suffix=net",
        "Cookie: <session=abc; theme=dark> was sent",
    ] {
        let mut masked = String::new();
        for (index, part) in case.split(['<', '>']).enumerate() {
            masked += if index % 2 == 0 { part } else { "***" };
        }
        assert_eq!(error_line(case.replace(['<', '>'], ""), 500), masked);
        assert_eq!(error_line(&masked, 500), masked);
    }
}

#[test]
fn other_text_stays_whole() {
    for text in [
        "https://shop.example.com/orders/ORD20270106000123456789?sort_key=name&code=US&page=2",
        "https://a1b2c3d4e5f6a7b8c9d0e1.example.com:8443/v2/getCustomerInvoiceList",
        "https://example.com/orders/Annual-Report-2026-Q4/subscription_schedules_by_customer",
        "https://example.com/apis/rbac.authorization.k8s.io/v1beta1/clusterrolebindings",
        "https://example.com/backups/postgresql-eu-west-1a-20270106T100000Z.tar.gz",
        "https://example.com/rechnungen/jahresabschluss-und-lagebericht/WITHDRAWAL_LIMIT_EXCEEDED",
        "order 3f2b8c1e-9a4d-4e7b-8c21-5d6f7a8b9c0d on token:3f2b8c1e-9a4d-4e7b-8c21-5d6f7a8b9c0d",
        r#"key "https://example.com/3f2b8c1e-9a4d-4e7b-8c21-5d6f7a8b9c0d" is done"#,
        "https://example.com/Export2027Jan06Final3.parquet?since=2027-01-06T10:00:00Z",
        "https://example.com/?q=%E4%B8%AD%E6%96%87%E4%B8%AD&idempotency_key=order-17",
        "order 9f86d081884c7d659a2feaa0c55ad015 is closed",
        "could not refresh the token: error sending request",
        "invalid token: ExpiredSignature, secret: ACCESS_DENIED, token: 401 Unauthorized",
        "no token: https://auth.example.com/v1 no secret: /run/secrets/api",
        r#"Bearer token is missing; Bearer realm="api"; Bearer authentication failed"#,
        r#"unrecognized token: "1st_column_name" near "token": syntax error"#,
        "Access denied for user 'app'@'db' (using password: YES)",
        "UPDATE runs SET fence_token = runs.fence_token1, token=$1, secret=VALUES(secret)",
        "fence_token=123456789012 on api-token:tenant12345678",
        r#"lease "crawl:https://example.com/9f86d081884c7d659a2feaa0c55ad015?key=1": lost"#,
        "ungültiges token: überfällig, é=ü token:",
    ] {
        assert_eq!(error_line(text, 500), text);
    }
}

#[test]
fn a_random_part_of_a_url_is_masked_whatever_its_alphabet() {
    let lower = "abcdefghijklmnopqrstuvwxyz";
    let upper = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
    let digits = "0123456789";
    let mut random = fastrand::Rng::with_seed(1);
    for alphabet in [
        format!("{lower}{upper}{digits}-_"),
        format!("{lower}{upper}{digits}-._~"),
        format!("{lower}{upper}{digits}"),
        format!("{lower}{upper}-_"),
        format!("{lower}{digits}-"),
        format!("{upper}234567"),
        format!("{digits}abcdef"),
        lower.to_owned(),
        digits.to_owned(),
    ] {
        for _ in 0..300 {
            let letters =
                (0..random.usize(35..=64)).filter_map(|_| random.choice(alphabet.bytes()));
            let token = String::from_iter(letters.map(char::from));
            for (before, after) in [("bot123:", "/send"), ("a?t=", "&b=1"), ("feed/", ".json")] {
                let line = error_line(format!("https://chat.example/{before}{token}{after}"), 500);
                let shows = |start| line.contains(&token[start..start + 8]);
                assert!(!(4..=token.len() - 8).any(shows), "{line}");
            }
        }
    }
}

#[test]
fn a_uuid_in_a_url_is_masked() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..1000 {
        let uuid = uuid::Uuid::from_u128(random.u128(..)).to_string();
        let line = error_line(format!("https://ping.example/{uuid} is down"), 500);
        assert_eq!(line, format!("https://ping.example/{}*** is down", &uuid[..4]));
    }
}

#[test]
fn a_path_of_words_and_numbers_stays_whole() {
    let words = "api v2 customers invoice Report monthly export 2027 01 subscriptions webhook \
                 payouts tenant 4711 checkout shipping PDF settlement search Exchange rates";
    let mut words = Vec::from_iter(words.split(' '));
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..3000 {
        random.shuffle(&mut words);
        let part = words[..6].join(["-", "_", "."][random.usize(..3)]);
        let url = format!("https://example.com/{part}");
        assert_eq!(error_line(&url, 500), url);
    }
}

#[test]
fn no_text_causes_a_panic() {
    let parts = ["token", "a://", "é", "%", "=", ":", " ", "\"", "\\", "?", "@", "aB3dE5gH7j", "/"];
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..5000 {
        let text = String::from_iter((0..12).map(|_| parts[random.usize(..parts.len())]));
        assert!(error_line(&text, 500).len() <= 3 * text.len(), "{text}");
    }
}

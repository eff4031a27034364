//! The resource `clients`, and the metrics of quotas.

use telemetry::QuotaReport;

use super::*;

#[test]
fn quotas_are_exported_in_kafkas_units_with_ids_as_text() {
    let sample = sample(1, |data| {
        data.quotas.push(QuotaReport {
            quota: "request_percentage",
            client_id: "a\"}".into(),
            rate: 0.25,
            limit: 0.5,
            throttle_time: SECOND,
            ..Default::default()
        });
        (data.quotas_omitted, data.server.throttled_connections) = (7, [1, 2, 3]);
    });
    let expected = [
        r#"kafka_server_request_request_time{user="",client_id="a\"}"} 25"#,
        r#"kafka_server_request_throttle_time{user="",client_id="a\"}"} 1000"#,
        "kafka_server_fetch_queue_size 2",
        concat!(
            "corelane_client_quota_used_ratio",
            r#"{quota="request_percentage",user="",client_id="a\"}"} 0.5"#
        ),
        r#"corelane_metrics_omitted{kind="client_quota"} 7"#,
    ];
    assert_lines(&body("/metrics", &sample, &History::default()), &expected);
}

#[test]
fn the_clients_need_the_password_and_valid_parameters_and_name_a_silent_broker() {
    for (lines, query, status, text) in [
        ("~password=secret", "", 401, "credentials"),
        ("", "sort=noise", 400, "sort must be one of requests, "),
        ("", "by=host,rack", 400, "by must be"),
        ("", "window=2m", 400, "window must be"),
        ("", "broker=9", 404, "not registered"),
        ("", "broker=1&window=all", 200, r#""error":"All timed out""#),
    ] {
        let request = Request::get(format!("/api/v1/clients?{query}")).body(()).unwrap();
        let settings = settings(&format!("~listener=:1{lines}")).unwrap().unwrap();
        let response = match Route::of(&request, &settings) {
            Route::Fixed(response) => response,
            Route::Clients(view) => {
                view.respond(&sample(1, |_| {}), |_, it| vec![Err(format!("{it:?} timed out"))])
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(response.status(), status, "{query}");
        assert!(String::from_utf8_lossy(response.body()).contains(text), "{response:?}");
    }
}

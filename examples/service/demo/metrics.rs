//! Collects the metrics of all replicas on one page, through a file for each. In production, each
//! replica serves its own `/metrics`; see the manual's page on monitoring.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use metrics_exporter_prometheus::PrometheusBuilder;

pub(crate) fn path(replica: &str, database: &Path) -> PathBuf {
    database.with_file_name(format!("{replica}.prom"))
}

/// Installs this replica's recorder, and keeps its file up to date.
pub(crate) fn publish(replica: &str, database: &Path) -> anyhow::Result<()> {
    let builder = PrometheusBuilder::new().add_global_label("replica", replica);
    let metrics = builder.set_buckets(&[0.01, 0.1, 0.5, 1.0])?.install_recorder()?;
    let file = path(replica, database);
    let draft = file.with_extension("draft");
    thread::spawn(move || {
        while fs::write(&draft, metrics.render()).and_then(|()| fs::rename(&draft, &file)).is_ok() {
            thread::sleep(Duration::from_millis(250));
        }
    });
    Ok(())
}

/// Merges the files. Prometheus requires each metric's samples in one group, under one header.
pub(crate) fn collect(folder: &Path) -> io::Result<String> {
    let mut samples_by_header = BTreeMap::<String, String>::new();
    for entry in fs::read_dir(folder)? {
        let file = entry?.path();
        if file.extension().is_none_or(|extension| extension != "prom") {
            continue;
        }
        // The file of a killed replica may just have been removed.
        for metric in fs::read_to_string(file).unwrap_or_default().split_terminator("\n\n") {
            let lines = metric.lines().map(|line| format!("{line}\n"));
            let (header, samples): (String, _) = lines.partition(|line| line.starts_with('#'));
            samples_by_header.entry(header).or_default().push_str(&samples);
        }
    }
    Ok(samples_by_header.into_iter().map(|(header, samples)| header + &samples).collect())
}

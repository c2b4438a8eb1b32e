use super::*;
use crate::client::ha::draft::render;

/// One cluster as `cibadmin -Q` and as three versions of `pcs config` print it.
const CIB: &str = include_str!("../../../../../tests/data/pacemaker/site.xml");
const PCS: [(&str, &str); 3] = [
    ("0.10", include_str!("../../../../../tests/data/pacemaker/site-pcs-0.10.txt")),
    ("0.11.5", include_str!("../../../../../tests/data/pacemaker/site-pcs-0.11.5.txt")),
    ("0.11.10", include_str!("../../../../../tests/data/pacemaker/site-pcs-0.11.10.txt")),
];

fn written(cluster: &Cluster) -> (String, Imported) {
    let imported = import(cluster, &mut Secrets::new(None));
    (render(&imported.draft), imported)
}

#[test]
fn a_site_is_carried_over() {
    let (text, imported) = written(&cib(CIB).expect("CIB"));
    let loaded =
        crate::ha::config::load(&text, "f").unwrap_or_else(|problems| panic!("{problems:?}\n{text}"));
    let config = &loaded.config;
    let groups: Vec<_> = config
        .groups
        .values()
        .filter(|group| group.clone_of.is_none())
        .map(|group| {
            format!(
                "{} {} [{}]: {}",
                group.root,
                group.home,
                group.failover.join(" "),
                group.members.join(" ")
            )
        })
        .collect();
    assert_eq!(groups, ["mgs mds1 [mds2]: mgs mdt0", "pool1 oss1 [oss2]: pool1 ost0 ost1"], "{text}");
    let mgs = &config.resources["mgs"];
    assert_eq!(
        (mgs.failures.retries, mgs.failures.threshold, mgs.failures.window.as_secs()),
        (2, Some(6), 600)
    );
    assert_eq!(
        (mgs.start_timeout.map(|time| time.as_secs()), mgs.monitor_interval.map(|time| time.as_secs())),
        (Some(600), Some(20))
    );
    assert_eq!(config.resources["ost0"].spec.parameters["mountoptions"], "-o acl, user_xattr");

    let levels = |host: &str| {
        let level = |level: &crate::ha::config::FenceLevel| level.devices[0].name.clone();
        config.hosts[host].fencing.iter().map(level).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(levels("mds1"), "fence_ipmilan(mds1-bmc)");
    assert_eq!(levels("oss1"), "fence_kdump, fence_apc_snmp(pdu1, 11)");
    // Without a topology as well.
    assert_eq!(levels("oss2"), "fence_kdump, fence_apc_snmp(pdu1, 12)");
    let device = &config.hosts["mds1"].fencing[0].devices[0];
    assert_eq!((device.delay.as_secs(), device.timeout.as_secs()), (5, 90));
    assert!(!text.contains("geheim") && !text.contains("privat"), "{text}");

    assert_eq!(imported.lost, [""; 0]);
    assert_eq!(config.resources["healthLNET@oss1"].spec.kind, "lustre/healthLNET");
    assert_eq!(config.groups["pool1"].prefers, ["healthLNET".into()]);
    assert_eq!(config.groups["mgs"].prefers, []);
    for said in ["prefers hosts where healthLNET runs", "pool1 is not kept apart from mds", "`stop ost1`"] {
        assert!(imported.notes.iter().any(|note| note.contains(said)), "{said}: {:?}", imported.notes);
    }
}

#[test]
fn an_order_across_hosts_is_kept() {
    let (text, _) = written(&cib(&CIB.replace("Optional", "Mandatory")).expect("CIB"));
    let config = crate::ha::config::load(&text, "f").expect(&text).config;
    assert_eq!(config.resources["ost0"].after, ["mdt0".into()]);
}

/// The text that people have at hand is as good as the XML.
#[test]
fn every_pcs_says_the_same() {
    let (wanted, _) = written(&cib(CIB).expect("CIB"));
    // pcs lists groups and names of constraints in its own order.
    let lines = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    for (version, text) in PCS {
        let (_, other_rule) = written(&pcs(&text.replace("pingd", "rack")));
        let (text, imported) = written(&pcs(text));
        assert_eq!(lines(&text), lines(&wanted), "pcs {version}");
        assert_eq!(imported.lost.len(), 0, "pcs {version}: {:?}", imported.lost);
        let rules = other_rule.notes.iter().filter(|note| note.contains("location rule"));
        assert_eq!(rules.count(), 1, "pcs {version}: {:?}", other_rule.notes);
    }
}

#[test]
fn preferences_bans_and_what_is_not_run_here() {
    let cluster = cib(include_str!("../../../../../tests/data/pacemaker/small.xml")).expect("CIB");
    let other = pcs(include_str!("../../../../../tests/data/pacemaker/small-pcs-0.10.txt"));
    let newer = pcs(include_str!("../../../../../tests/data/pacemaker/small-pcs-0.11.10.txt"));
    for cluster in [cluster, other, newer] {
        let (text, imported) = written(&cluster);
        let disk = &imported.draft.groups[0];
        assert_eq!(
            (disk.home.as_str(), disk.failover.as_slice()),
            ("b", ["a".to_owned()].as_slice()),
            "{text}"
        );
        // Nothing makes it stay where it is, so Pacemaker would bring it home.
        assert_eq!(disk.settings, [("auto_failback", "true".to_owned())]);
        assert!(imported.notes.contains(&"disk is not kept near ms (score 1000000)".to_owned()));
        assert_eq!(imported.lost.len(), 2, "{:?}", imported.lost);
        assert!(
            imported.notes.iter().any(|note| note.contains("OCF_CHECK_LEVEL=10")),
            "{:?}",
            imported.notes
        );
        let config = crate::ha::config::load(&text, "f").expect(&text).config;
        assert_eq!(config.resources["web"].spec.parameters["unit"], "httpd");
    }
}

#[test]
fn odd_texts_are_refused_or_read_as_far_as_they_go() {
    assert!(cib("<a/>").is_err_and(|error| error.contains("<a>")));
    assert!(cib("<cib").is_err());
    assert_eq!(cib("<cib/>"), Ok(Cluster::default()));
    let deep: String = (0..5000).map(|depth| format!("{}Resource: r{depth}\n", " ".repeat(depth))).collect();
    assert!(pcs(&format!("Resources:\n{deep}")).primitives.len() <= 5000);
    for (text, wanted) in
        [("20", Some("20s")), ("2min", Some("120s")), ("500ms", Some("500ms")), ("0s", None), ("x", None)]
    {
        assert_eq!(time(text).as_deref(), wanted, "{text}");
    }
}

proptest::proptest! {
    /// Any mixture of what pcs prints makes a configuration, or a problem with its line; nothing breaks.
    #[test]
    fn mixed_lines_do_no_harm(order in proptest::collection::vec(0_usize..400, 0..200)) {
        let lines: Vec<&str> = PCS.iter().flat_map(|(_, text)| text.lines()).collect();
        let text: Vec<&str> = order.iter().filter_map(|place| lines.get(*place).copied()).collect();
        written(&pcs(&text.join("\n")));
    }
}

use coordinatool_ha_model::config::{Config, load};

use super::*;
use crate::draft::render;

/// One cluster in the output of `cibadmin -Q`, three versions of pcs, and crmsh.
const SITE: [&str; 5] = [
    include_str!("../../../../../tests/data/pacemaker/site.xml"),
    include_str!("../../../../../tests/data/pacemaker/site-pcs-0.10.txt"),
    include_str!("../../../../../tests/data/pacemaker/site-pcs-0.11.5.txt"),
    include_str!("../../../../../tests/data/pacemaker/site-pcs-0.11.10.txt"),
    include_str!("../../../../../tests/data/pacemaker/site-crm-4.4.txt"),
];
const SMALL: [&str; 4] = [
    include_str!("../../../../../tests/data/pacemaker/small.xml"),
    include_str!("../../../../../tests/data/pacemaker/small-pcs-0.10.txt"),
    include_str!("../../../../../tests/data/pacemaker/small-pcs-0.11.10.txt"),
    include_str!("../../../../../tests/data/pacemaker/small-crm-4.4.txt"),
];

/// The basis of most tests, in crmsh's syntax because it is the shortest.
const BASE: &str = "node n1 attributes rack=a
node n2 attributes rack=a
node n3 attributes rack=b
primitive a ocf:lustre:Lustre params target=/dev/a mountpoint=/a
primitive b ocf:lustre:Lustre params target=/dev/b mountpoint=/b
";
const LNET: &str = "primitive lnet ocf:lustre:healthLNET params multiplier=1000\nclone lnet-clone lnet\n";
const POWER_FEEDS: &str = r#"primitive left stonith:fence_apc params ip=l pcmk_host_map="n1:1;n2:2;n3:3"
primitive right stonith:fence_apc params ip=r pcmk_host_map="n1:1;n2:2"
"#;

struct Imported {
    config: Config,
    yaml: String,
    report: Report,
}

impl Imported {
    fn new(text: &str) -> Self {
        let mut report = Report::default();
        let draft =
            import(text, Format::detect(text).unwrap(), &mut Secrets::new(None), &mut report).unwrap();
        let yaml = render(&draft);
        let config = load(&yaml, "f").unwrap_or_else(|problems| panic!("{problems:?}\n{yaml}")).config;
        Self { config, yaml, report }
    }

    /// Imports [`BASE`] with further statements, and expects no error.
    #[track_caller]
    fn clean(statements: &str) -> Self {
        let imported = Self::new(&format!("{BASE}{statements}"));
        assert_eq!(imported.report.errors, [""; 0], "{statements}");
        imported
    }

    fn hosts(&self, group: &str) -> String {
        self.config.groups[group].hosts().map(|host| host.as_str()).collect::<Vec<_>>().join(" ")
    }

    /// Levels are separated by commas, and the devices of a level by plus signs.
    fn fencing(&self, host: &str) -> String {
        let levels = self.config.hosts[host].fencing.iter();
        let names = levels
            .map(|level| level.devices.iter().map(|device| &*device.name).collect::<Vec<_>>().join(" + "));
        names.collect::<Vec<_>>().join(", ")
    }

    #[track_caller]
    fn expect_error(&self, part: &str) {
        assert!(self.report.errors.iter().any(|error| error.contains(part)), "{part}: {:?}", self.report);
    }

    #[track_caller]
    fn expect_warning(&self, part: &str) {
        assert!(
            self.report.warnings.iter().any(|warning| warning.contains(part)),
            "{part}: {:?}",
            self.report
        );
    }
}

#[test]
fn a_lustre_site_is_imported_from_every_format() {
    let from_xml = Imported::new(SITE[0]);
    for text in SITE {
        let imported = Imported::new(text);
        let config = &imported.config;
        assert_eq!(imported.report.errors, [""; 0], "{text}");
        assert_eq!([imported.hosts("mgs"), imported.hosts("pool1")], ["mds1 mds2", "oss1 oss2"]);
        assert_eq!(config.groups["pool1"].members.join(" "), "pool1 ost0 ost1");
        assert_eq!(config.groups["pool1"].prefers, ["healthLNET".into()]);
        assert_eq!(config.groups["mgs"].prefers, []);
        assert_eq!(config.resources["ost0"].after, ["mdt0".into()]);
        assert_eq!(config.resources["ost0"].spec.parameters["mountoptions"], "-o acl, user_xattr");
        let mgs = &config.resources["mgs"];
        assert_eq!(
            (mgs.failures.retries, mgs.failures.threshold, mgs.failures.window.as_secs()),
            (2, Some(6), 600)
        );
        let times = [mgs.start_timeout, mgs.monitor_interval, config.resources["ost0"].stop_timeout];
        assert_eq!(times.map(|time| time.unwrap().as_secs()), [600, 20, 120]);

        assert_eq!(imported.fencing("mds1"), "fence_ipmilan(mds1-bmc)");
        // oss1 has a topology and oss2 has none.
        assert_eq!(imported.fencing("oss1"), "fence_kdump, fence_apc_snmp(pdu1, 11)");
        assert_eq!(imported.fencing("oss2"), "fence_kdump, fence_apc_snmp(pdu1, 12)");
        let device = &config.hosts["mds1"].fencing[0].devices[0];
        assert_eq!((device.delay.as_secs(), device.timeout.as_secs()), (5, 90));
        for secret in ["geheim", "privat", "***"] {
            assert!(!imported.yaml.contains(secret), "{}", imported.yaml);
        }
        imported.expect_warning("does not stop the group if healthLNET fails on all hosts");
        imported.expect_warning("pool1 apart from mds (score -1000)");
        assert_eq!((&config.hosts, &config.resources), (&from_xml.config.hosts, &from_xml.config.resources));
    }
}

#[test]
fn unsupported_resources_are_errors_in_every_format() {
    for text in SMALL {
        let imported = Imported::new(text);
        assert_eq!(imported.hosts("disk"), "b");
        assert_eq!(imported.config.resources["web"].spec.parameters["unit"], "httpd");
        for part in [
            "clone ms: promotable",
            "old (lsb:thing)",
            "the role Promoted",
            "promote before the action start",
        ] {
            imported.expect_error(part);
        }
        assert_eq!(imported.report.errors.len(), 4, "{:?}", imported.report);
        imported.expect_warning("OCF_CHECK_LEVEL=10");
    }
}

/// Adds an unknown attribute and an unknown child to each element in turn.
#[test]
fn no_unknown_xml_is_ignored() {
    let text = SITE[0];
    let range = text.find("<configuration").unwrap()..text.find("</configuration").unwrap();
    let start_order =
        text.match_indices('<').filter(|(at, _)| range.contains(at) && !text[*at..].starts_with("</"));
    let mut count = 0;
    for (start, _) in start_order {
        let name_end = start + text[start..].find([' ', '>']).unwrap();
        let end = start + text[start..].find('>').unwrap();
        let name = &text[start + 1..name_end];
        let with_child = match text[..end].strip_suffix('/') {
            Some(before) => format!("{before}><novel/></{name}{}", &text[end..]),
            None => format!("{}><novel/{}", &text[..end], &text[end..]),
        };
        Imported::new(&with_child).expect_error("novel");
        // The manager schedules the checks of fence devices itself, so their operations are irrelevant.
        if !text[start..].starts_with("<op id=\"f1op\"") {
            Imported::new(&format!("{} novel=\"1\"{}", &text[..name_end], &text[name_end..]))
                .expect_error("novel");
        }
        count += 1;
    }
    assert!(count > 100, "{count}");
}

#[test]
fn no_unknown_text_is_ignored() {
    for text in &SITE[1..] {
        let lines: Vec<&str> = text.lines().collect();
        for (index, line) in lines.iter().enumerate() {
            let indent = &line[..line.len() - line.trim_start().len()];
            // Any word is a valid name of a node, a tag or an alert.
            let section = lines[..=index].iter().rfind(|line| !line.starts_with(' ')).unwrap();
            if ["Pacemaker Nodes:", "Tags:", "Alerts:"].contains(section) {
                continue;
            }
            let changed =
                format!("{}\n{indent}novel thing\n{}", lines[..index].join("\n"), lines[index..].join("\n"));
            let mut report = Report::default();
            let result =
                import(&changed, Format::detect(text).unwrap(), &mut Secrets::new(None), &mut report);
            assert!(result.is_err() || !report.errors.is_empty(), "before line {}: {line}", index + 1);
        }
    }
}

#[test]
fn location_constraints_select_hosts() {
    for (statements, of_a, of_b) in [
        ("location l a -inf: N2", "n1 n3", "n1 n2 n3"),
        ("location l a -1: n1", "n2 n3", "n1 n2 n3"),
        ("location l a -inf: n1\nlocation m a inf: n1", "n2 n3", "n1 n2 n3"),
        ("location l a rule -inf: #uname ne n2 and #uname ne n3", "n2 n3", "n1 n2 n3"),
        ("location l a rule -inf: rack eq a", "n3", "n1 n2 n3"),
        ("location l a rule 10: rack eq b rule -inf: #uname eq n1", "n3 n2", "n1 n2 n3"),
        ("location l /^[ab]$/ -inf: n3", "n1 n2", "n1 n2"),
        ("location l /!a/ -inf: n3", "n1 n2 n3", "n1 n2"),
        ("location l { a b } -inf: n1", "n2 n3", "n2 n3"),
        ("tag t a b\nlocation l t -inf: n1", "n2 n3", "n2 n3"),
        ("location l a resource-discovery=exclusive 0: n2\nlocation m a 5: n1", "n2", "n1 n2 n3"),
        ("location l a rule $id=r -inf: rack eq b\nlocation m b rule $id-ref=r", "n1 n2", "n1 n2"),
        ("property symmetric-cluster=no\nlocation l a 0: n3\nlocation m b 1: n2", "n3", "n2"),
    ] {
        let imported = Imported::clean(statements);
        assert_eq!([imported.hosts("a"), imported.hosts("b")], [of_a, of_b], "{statements}");
    }
    assert_eq!(Imported::clean("group g a b\nlocation l b -inf: n1\nlocation m g 5: n3").hosts("a"), "n3 n2");
    assert!(Imported::clean("location l a 5: n2").config.groups["a"].auto_failback);
    let sticky = Imported::clean("location l a 5: n2\nrsc_defaults resource-stickiness=5");
    assert!(!sticky.config.groups["a"].auto_failback);
    Imported::clean("location cli-ban-a-on-n1 a role=Started -inf: n1").expect_warning("manual move");
}

#[test]
fn a_health_rule_excludes_hosts_without_the_check() {
    for rule in [
        "-inf: not_defined pingd or pingd lte 0",
        "-inf: not_defined pingd or pingd lt 1000",
        "pingd: #kind eq cluster",
    ] {
        let imported =
            Imported::clean(&format!("{LNET}location c lnet-clone -inf: n1\nlocation l a rule {rule}"));
        assert_eq!(imported.hosts("a"), "n2 n3", "{rule}");
        assert_eq!(imported.config.groups["a"].prefers, ["lnet".into()]);
    }
    let colocated =
        Imported::clean(&format!("{LNET}location c lnet-clone -inf: n1\ncolocation l inf: a lnet-clone"));
    assert_eq!(colocated.hosts("a"), "n2 n3");
}

#[test]
fn only_a_constraint_on_the_clone_enables_a_node_for_it() {
    let opt_in = "property symmetric-cluster=false\nlocation all /./ 0: n1\nlocation inner lnet 9: n2";
    let groups = Imported::clean(&format!("{LNET}{opt_in}")).config.groups;
    assert!(groups.contains_key("lnet@n1") && !groups.contains_key("lnet@n2"), "{groups:?}");
}

#[test]
fn colocations_and_orders_shape_groups() {
    let apart = Imported::clean("colocation c -inf: a b");
    assert!(apart.config.groups["b"].rules.apart_from.contains("a"));
    for (statements, members) in [
        ("colocation c inf: a b", "b a"),
        ("colocation c inf: a b\norder o Mandatory: a b", "a b"),
        ("colocation c inf: b a\norder o Mandatory: a:stop b:stop symmetrical=false", "b a"),
        ("colocation c inf: _rsc_set_ b a", "b a"),
    ] {
        let groups = Imported::clean(statements).config.groups;
        assert_eq!(
            groups.values().map(|group| group.members.join(" ")).collect::<Vec<_>>(),
            [members],
            "{statements}"
        );
    }
    assert_eq!(Imported::clean("colocation c inf: ( a b )").config.groups.len(), 2);
    let ordered = Imported::clean("order o Mandatory: a:stop b:stop");
    assert_eq!(ordered.config.resources["a"].after, ["b".into()]);
    ordered.expect_warning("and keeps running when");
}

#[test]
fn a_fencing_level_keeps_all_its_devices() {
    let both = "fence_apc(l, 1) + fence_apc(r, 1)";
    for target in ["n1:", "pattern:^n[12]$", "attr:rack=a"] {
        let imported = Imported::clean(&format!("{POWER_FEEDS}fencing_topology {target} left,right right"));
        assert_eq!(imported.fencing("n1"), format!("{both}, fence_apc(r, 1)"), "{target}");
    }
    let by_name = Imported::clean(&format!("{POWER_FEEDS}fencing_topology pattern:n left n1: left,right"));
    assert_eq!([by_name.fencing("n1"), by_name.fencing("n2")], [both, "fence_apc(l, 2)"]);
    for (topology, host, cause) in [
        ("left,right", "n3", "right is not a usable device"),
        ("pattern:n\\d left,right", "n1", "differs between regex libraries"),
        ("attr:row=1 left,right", "n1", "no node in the input has the attribute row"),
        ("pattern:n left,right attr:rack=a left", "n1", "all match"),
        ("attr:rack left,right", "n1", "unknown syntax"),
    ] {
        let imported = Imported::new(&format!("{BASE}{POWER_FEEDS}fencing_topology {topology}"));
        imported.expect_error(cause);
        assert_eq!(imported.fencing(host), "", "{topology}");
    }
    let disabled =
        Imported::clean("primitive f stonith:fence_apc params pcmk_host_list=n1 meta target-role=Stopped");
    disabled.expect_warning("is disabled");
    assert_eq!(disabled.fencing("n1"), "");
}

#[test]
fn settings_are_inherited_and_referenced() {
    let imported = Imported::clean(
        "rsc_template t ocf:x:y params one=template two=template op stop timeout=5m
primitive c @t params $id=shared 1: two=low $p:three=3 params 2: two=high
primitive d ocf:x:z params $id-ref=shared params two=later @p:four op monitor interval=9 on-fail=stop
op_defaults timeout=900",
    );
    let parameters = |id: &str| format!("{:?}", imported.config.resources[id].spec.parameters);
    assert_eq!(parameters("c"), r#"{"one": "template", "three": "3", "two": "high"}"#);
    assert_eq!(parameters("d"), r#"{"four": "3", "three": "3", "two": "low"}"#);
    let resources = &imported.config.resources;
    let timeouts =
        [resources["c"].stop_timeout, resources["c"].start_timeout, resources["a"].monitor_timeout];
    assert_eq!(timeouts.map(|time| time.unwrap().as_secs()), [300, 900, 900]);
    assert_eq!((resources["d"].failures.retries, resources["d"].failures.threshold), (0, Some(1)));
    assert_eq!(Imported::clean("property maintenance-mode=true").config.settings.manage, Some(false));
}

#[test]
fn a_dropped_restriction_is_an_error() {
    for (statements, expected) in [
        ("node n4 attributes standby=on", "remove n4 from"),
        ("node n4 attributes maintenance=true", "node n4: maintenance"),
        ("node n4:remote", "type remote"),
        ("primitive c Dummy meta target-role=stopped", "remove c until"),
        ("group g a b meta is-managed=no", "remove group a from"),
        ("primitive c Dummy meta requires=unfencing", "unfencing is not supported"),
        ("primitive c Dummy meta novel=1", "meta attribute novel"),
        ("primitive c Dummy params rule #uname eq n1 device=/dev/c", "a rule limits its values"),
        ("primitive c Dummy params $id-ref=gone", "id-ref gone is not defined"),
        ("primitive c Dummy params passwd=\"******\"", "hides the value of passwd"),
        ("primitive c Dummy op monitor interval=5 on-fail=block", "on-fail=block"),
        ("primitive c Dummy op monitor interval=5 op monitor interval=9 on-fail=fence", "on-fail=fence"),
        ("primitive c Dummy op monitor interval=5 enabled=false", "enabled=false"),
        ("primitive c Dummy op stop timeout=PT5M", "not a supported duration"),
        ("op_defaults on-fail=block", "stop of a: on-fail=block"),
        ("property stop-all-resources=true", "stay stopped"),
        ("property placement-strategy=balanced", "capacity"),
        ("property novel=1", "property novel=1"),
        ("location l a rule -inf: date lt 2030-01-01", "the date or time"),
        ("location l a rule -inf: ethmonitor-ib0 ne 1", "node attribute ethmonitor-ib0"),
        (&format!("{LNET}location l a rule -inf: pingd lt 2000"), "comparison of pingd with 2000"),
        ("location l a rule -inf: #kind eq cluster", "allow no host"),
        ("location l gone -inf: n1", "no resource \"gone\""),
        (
            "property symmetric-cluster=false\ncolocation c inf: b a\nlocation l a 1: n1",
            "no host for all of a, b",
        ),
        ("colocation c inf: a b node-attribute=rack", "node attribute rack"),
        ("group g a b\ncolocation c -inf: a b", "apart, but other constraints put them into one group"),
        (&format!("{LNET}colocation c -inf: a lnet-clone"), "not kept apart"),
        ("primitive c Dummy\nclone cc c\ncolocation l inf: a cc", "even if the clone c is down"),
        ("primitive c Dummy\nclone cc c meta clone-max=2", "fewer instances"),
        ("primitive c Dummy\norder o Mandatory: c a", "never run without c"),
        ("group g a b\norder o Mandatory: b a", "contradicts"),
        ("order o Mandatory: a:stop b:stop symmetrical=false", "stop a before b by hand"),
        ("rsc_ticket t site: a", "tickets"),
        ("primitive fence-n1 stonith:fence_ipmilan params ip=x", "which hosts it powers off"),
        ("primitive f stonith:fence_apc params plug=7 pcmk_host_map=n1:1", "contradicts"),
        ("primitive f stonith:fence_apc params pcmk_host_map=n1:1,n2:2", "is not NODE:PLUG"),
        ("primitive f stonith:fence_apc params pcmk_host_list=n1 pcmk_off_action=reboot", "pcmk_off_action"),
        ("xml <rsc_order id=\"o\" first=\"a\" then=\"b\"><lifetime/></rsc_order>", "lifetime"),
    ] {
        Imported::new(&format!("{BASE}{statements}")).expect_error(expected);
    }
}

#[test]
fn a_transient_standby_is_an_error() {
    let status = r#"<status><node_state id="3" uname="oss1"><transient_attributes id="3"><instance_attributes id="s">
        <nvpair id="s1" name="standby" value="on"/></instance_attributes></transient_attributes></node_state></status>"#;
    Imported::new(&SITE[0].replace("<status/>", status)).expect_error("remove oss1 from");
}

#[test]
fn the_order_of_a_set_that_pcs_may_have_sorted_is_not_guessed() {
    let mandatory = SITE[3].replace("kind=Serialize", "kind=Mandatory");
    Imported::new(&mandatory).expect_error("sorted by name");
    let unsorted = Imported::new(&mandatory.replace("'mdt0', 'pool1'", "'mgs', 'mdt0', 'pool1'"));
    assert_eq!(unsorted.report.errors, [""; 0]);
    assert_eq!(unsorted.config.resources["pool1"].after, ["mdt0".into()]);
}

#[test]
fn incomplete_or_deeply_nested_input_is_rejected() {
    let deep_xml = format!("<cib>{}{}</cib>", "<a>".repeat(100_000), "</a>".repeat(100_000));
    let deep_pcs: String = (1..3000).map(|depth| format!("{}Group: g{depth}\n", " ".repeat(depth))).collect();
    let error = |text: &str| {
        import(text, Format::detect(text).unwrap(), &mut Secrets::new(None), &mut Report::default())
            .unwrap_err()
    };

    assert!(matches!(error("<a/>"), InvalidInput::WrongRoot(name) if name == "a"));
    assert!(matches!(error("<cib/>"), InvalidInput::ConfigurationCount));
    assert!(matches!(error("primitive a Dummy"), InvalidInput::NoNodes));
    assert!(matches!(error(&deep_xml), InvalidInput::TooDeep { .. }));
    assert!(matches!(error(&format!("Resources:\n{deep_pcs}")), InvalidInput::NoNodes));
}

proptest::proptest! {
    /// No mixture of the lines that pcs or crmsh print causes a panic.
    #[test]
    fn mixed_lines_do_not_panic(order in proptest::collection::vec(0_usize..500, 0..200)) {
        let lines: Vec<&str> = SITE[1..].iter().flat_map(|text| text.lines()).collect();
        let text: Vec<&str> = order.iter().filter_map(|label| lines.get(*label).copied()).collect();
        for format in [Format::Pcs, Format::Crm] {
            drop(import(&text.join("\n"), format, &mut Secrets::new(None), &mut Report::default()));
        }
    }
}

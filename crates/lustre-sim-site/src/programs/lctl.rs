//! `lctl` on a server (`lustre/utils/lustre_param.c`, `lustre/utils/obd.c`).

use std::collections::BTreeSet;

use rustix::io::Errno;

use super::conf_param;
use crate::exit::{Exit, Result, strerror};
use crate::host::Host;
use crate::mgs::{self, Entry, PARAMS, Setting};
use crate::nids::{canonical_node, split_nodes};
use crate::options::Options;
use crate::parameters::{Tree, matcher, path_of, resolve_link};
use crate::site::Site;

/// `llog_print` fetches this many records at a time (`jt_llog_print_iter`).
const RECORDS_PER_BATCH: usize = 64;

/// One invocation of `lctl`.
struct Lctl<'a> {
    site: Site,
    host: &'a str,
}

pub fn run(host: &Host, arguments: &[String]) -> Result {
    let mut lctl = Lctl { site: host.site()?, host: &host.name };
    let arguments = match arguments {
        [option, device, rest @ ..] if option == "--device" => {
            if device.trim_start_matches('$') != "MGS" || lctl.mgs().is_err() {
                return Err(Exit::new(
                    1,
                    lctl.lookup_error(format!("No device found for name {device}: Invalid argument")),
                ));
            }
            rest
        }
        all => all,
    };
    let Some((command, rest)) = arguments.split_first() else {
        return Err(Exit::unsupported("lctl: interactive mode"));
    };
    let options = |known| Options::parse(command, known, rest).map_err(|_| usage(command));
    match command.as_str() {
        "--version" | "version" => println!("lctl {}", lctl.site.version(lctl.host)),
        "list_nids" if lctl.site.nids(lctl.host).is_empty() => {
            return Err(Exit::new(1, "IOC_LIBCFS_GET_NI error 100: Network is down"));
        }
        "list_nids" => println!("{}", lctl.site.nids(lctl.host).join("\n")),
        "dl" | "device_list" => lctl.list_devices()?,
        "get_param" => lctl.read(command, &options("no-name|n only-name|N recursive|R")?)?,
        "list_param" => lctl.read(command, &options("classify|F recursive|R")?)?,
        "set_param" => lctl.set_param(&options("no-name|n permanent|P delete|d")?)?,
        "conf_param" => lctl.conf_param(&options("d")?)?,
        "llog_catlist" => {
            for log in lctl.site.disk(&lctl.mgs()?)?.mgs.logs.keys().filter(|log| *log != PARAMS) {
                println!("config_log: {log}");
            }
        }
        "llog_print" => lctl.print_log(&options("start|s= end|e= raw|r")?)?,
        "llog_cancel" => lctl.cancel_record(&options("log_idx|i=")?)?,
        "replace_nids" => lctl.replace_nids(rest)?,
        "del_ost" if !lctl.is_before([2, 16, 0]) => lctl.del_ost(&options("dryrun|n target|t=")?)?,
        _ => return Err(Exit::unsupported(format_args!("lctl {command}"))),
    }
    Ok(())
}

/// Prints a command's usage and returns the exit code `CMD_HELP`.
fn usage(command: &str) -> Exit {
    match command {
        "del_ost" => println!(
            "permanently delete OST records\ncancel records from MGS config logs to remove an OST permanently.\n\
             usage: del_ost [--dryrun] --target FSNAME-OSTxxxx\n"
        ),
        "replace_nids" => println!(
            "replace primary NIDs for device (clients/servers must be unmounted)\n\
             usage: replace_nids <DEVICE> <NID1>[,NID2,NID3:NID4,NID5:NID6]"
        ),
        _ => println!("usage: {command} [OPTION...] ARGUMENT..."),
    }
    Exit::new(4, "")
}

fn no_parameter(command: &str, pattern: &str) -> Exit {
    Exit::errno(Errno::NOENT, format_args!("error: {command}: param_path '{}'", path_of(pattern)))
}

/// Runs `run` on every operand, even after a failure. The first failure determines the exit code.
fn each(operands: &[String], mut run: impl FnMut(&str) -> Result) -> Result {
    let failures: Vec<Exit> = operands.iter().filter_map(|operand| run(operand).err()).collect();
    let messages: Vec<&str> = failures.iter().map(|failure| failure.message.as_str()).collect();
    failures.first().map_or(Ok(()), |first| Err(Exit::new(first.code, messages.join("\n"))))
}

impl Lctl<'_> {
    /// Returns the disk serial of the MGS that runs on this host.
    fn mgs(&self) -> Result<String> {
        self.mgs_for("")
    }

    /// Like [`Self::mgs`], but adds `own_line`, a line that is specific to the command, to the error
    /// message.
    fn mgs_for(&self, own_line: &str) -> Result<String> {
        let mount = self.site.mounts(self.host).iter().find(|mount| mount.is_mgs);
        mount.map(|mount| mount.mgs.clone()).ok_or_else(|| {
            let first =
                "No device found for name MGS: Invalid argument\nThis command must be run on the MGS.";
            Exit::new(Errno::NODEV.raw_os_error(), self.lookup_error(format!("{first}\n{own_line}")))
        })
    }

    /// Returns the full message for a failed device lookup. Since Lustre 2.16, `lctl` uses netlink and
    /// appends the netlink error to `message`.
    fn lookup_error(&self, message: String) -> String {
        let message = message.trim_end();
        if self.is_before([2, 16, 0]) {
            message.to_owned()
        } else {
            format!("{message}\nReader error: 'No devices found' at 0")
        }
    }

    fn is_before(&self, version: [u32; 3]) -> bool {
        self.site.version_numbers(self.host) < version
    }

    fn list_devices(&self) -> Result {
        let devices = Tree::of(&self.site, self.host)?.devices;
        for (number, (kind, name)) in devices.iter().filter(|(kind, _)| *kind != "llite").enumerate() {
            let name = if *kind == "osd-ldiskfs" { format!("{name}-osd") } else { name.clone() };
            println!("{number:3} UP {kind} {name} {name}{} 5", if *kind == "mgs" { "" } else { "_UUID" });
        }
        Ok(())
    }

    /// Implements `get_param` and `list_param`.
    fn read(&self, command: &str, options: &Options) -> Result {
        if options.operands.is_empty() {
            return Err(usage(command));
        }
        let tree = Tree::of(&self.site, self.host)?;
        let directories =
            tree.parameters.keys().flat_map(|path| path.match_indices('/').map(|(at, _)| &path[..at]));
        let paths: BTreeSet<&str> = directories.chain(tree.parameters.keys().map(String::as_str)).collect();
        let omits_empty_values = self.is_before([2, 17, 0]);
        each(&options.operands, |pattern| {
            let matches = matcher(pattern);
            let is_below = |path: &str| path.match_indices('/').any(|(at, _)| matches(&path[..at]));
            let found =
                paths.iter().filter(|path| matches(path) || (options.has("recursive") && is_below(path)));
            let found: Vec<_> =
                found.map(|path| (path.replace('/', "."), tree.parameters.get(*path))).collect();
            for (name, parameter) in &found {
                match parameter {
                    None if options.has("classify") => println!("{name}/"),
                    Some(it) if options.has("classify") && it.is_writable => println!("{name}="),
                    _ if command == "list_param" || options.has("only-name") => println!("{name}"),
                    None => {}
                    Some(it) if it.value.is_empty() && omits_empty_values => {}
                    Some(it) if options.has("no-name") => println!("{}", it.value),
                    Some(it) if it.value.contains('\n') => println!("{name}=\n{}", it.value),
                    Some(it) => println!("{name}={}", it.value),
                }
            }
            if !found.is_empty() {
                return Ok(());
            }

            let mut error = no_parameter(command, pattern);
            if command == "list_param" && self.is_before([2, 16, 0]) {
                error.message +=
                    &format!("\nerror: list_param: listing '{pattern}': {}", strerror(error.code));
            }
            Err(error)
        })
    }

    fn set_param(&mut self, options: &Options) -> Result {
        let delete = options.has("delete");
        if options.operands.is_empty() {
            return Err(usage("set_param"));
        }
        let split = |operand: &str| {
            let wrong = || Exit::errno(Errno::INVAL, format_args!("error: set_param: setting {operand}"));
            let (name, value) =
                operand.split_once('=').or(delete.then_some((operand, ""))).ok_or_else(wrong)?;
            Ok::<_, Exit>((name.to_owned(), value.to_owned()))
        };
        if delete || options.has("permanent") {
            return each(&options.operands, |operand| {
                let (name, value) = split(operand)?;
                self.set_permanently(&name, &value, delete)
            });
        }
        // Every failure is printed, but only the last assignment determines the exit code.
        let mut result = Ok(());
        let repeats_errors = !self.is_before([2, 16, 0]);
        for operand in &options.operands {
            let (name, value) = split(operand)?;
            result =
                self.set_here(&name, &value, options.has("no-name")).map_err(|Exit { code, message }| {
                    eprintln!("{message}");
                    if repeats_errors {
                        eprintln!(
                            "error: set_param: setting '{}'='{value}': {}",
                            path_of(&name),
                            strerror(code)
                        );
                    }
                    Exit::new(code, "")
                });
        }
        result
    }

    /// Implements `set_param -P`. The MGS does not check that the parameter exists (`mgs_set_param2` in
    /// `lustre/mgs/mgs_llog.c`).
    fn set_permanently(&mut self, name: &str, value: &str, delete: bool) -> Result {
        const FAILED: &str = "error: executing set_param";
        let mgs = self.mgs_for(&format!("{FAILED}: No such device\n"))?;
        let logs = self.site.disk(&mgs)?.mgs;
        if name.starts_with("llite.") && conf_param::SQUASH.iter().any(|leaf| name.ends_with(leaf)) {
            return Err(Exit::errno(Errno::INVAL, FAILED));
        } else if delete && !logs.has_setting(PARAMS, name) && self.refuses_to_delete_nothing() {
            return Err(Exit::errno(Errno::NOENT, FAILED));
        }
        let devices = name.split_once('.').map_or("", |(_, rest)| rest);
        let mut systems = logs.targets.iter().map(|target| mgs::fsname(target));
        let device = systems.find(|system| devices.contains(system)).unwrap_or("general");
        let record = format!("set_param, device: {device}, parameter: {name}, value: {value}");
        let setting = Setting { pattern: name.to_owned(), value: value.to_owned(), record };
        self.publish(&mgs, PARAMS, &setting, delete)
    }

    fn set_here(&mut self, pattern: &str, value: &str, is_quiet: bool) -> Result {
        let tree = Tree::of(&self.site, self.host)?;
        if tree.matching(pattern).next().is_none() {
            return Err(no_parameter("set_param", pattern));
        }
        for (path, parameter) in tree.matching(pattern) {
            let file = format!("/sys/fs/lustre/{path}");
            if !parameter.is_writable {
                return Err(Exit::errno(Errno::ACCESS, format_args!("error: set_param: opening '{file}'")));
            } else if !parameter.accepts(value) {
                return Err(Exit::errno(
                    Errno::INVAL,
                    format_args!("error: set_param: setting {file}={value}"),
                ));
            }
            self.site.machine(self.host).values.insert(resolve_link(path), value.to_owned());
            self.site.save(self.host)?;
            if !is_quiet {
                println!("{}={value}", path.replace('/', "."));
            }
        }
        Ok(())
    }

    fn conf_param(&mut self, options: &Options) -> Result {
        let [operand] = options.operands.as_slice() else { return Err(usage("conf_param")) };
        let failed = |errno| Exit::errno(errno, "error: conf_param");
        let mgs = self.mgs_for("error: conf_param: No such device\n")?;
        let logs = self.site.disk(&mgs)?.mgs;
        let delete = options.has("d");
        let settings = conf_param::settings(&logs, operand, delete).map_err(failed)?;
        // Quota settings go into all logs, and `mgs_write_log_direct_all` ignores logs that lack the setting.
        let is_missing =
            settings.first().is_some_and(|(log, setting)| !logs.has_setting(log, &setting.pattern));
        if delete && is_missing && !operand.contains(".quota.") && self.refuses_to_delete_nothing() {
            return Err(failed(Errno::NOENT));
        }
        for (log, setting) in settings {
            self.publish(&mgs, &log, &setting, delete)?;
        }
        Ok(())
    }

    /// Returns whether the MGS rejects the deletion of a nonexistent setting (`mgs_wlp_lcfg` in
    /// `lustre/mgs/mgs_llog.c`).
    fn refuses_to_delete_nothing(&self) -> bool {
        !self.is_before([2, 17, 0])
    }

    /// Writes a setting to a log. Every host that reads the log applies a new value immediately. Deleting a
    /// setting does not change the value on running hosts.
    fn publish(&mut self, mgs: &str, log: &str, setting: &Setting, delete: bool) -> Result {
        if self.site.change_disk(mgs, |disk| disk.mgs.set(log, setting, delete))? {
            let readers = self
                .site
                .all_mounts()
                .filter(|(_, it)| it.mgs == mgs && it.logs().iter().any(|it| it == log));
            for host in readers.map(|(host, _)| host.to_owned()).collect::<BTreeSet<_>>() {
                self.site.apply(&host, [setting])?;
            }
        }
        Ok(self.site.save(self.host)?)
    }

    fn print_log(&self, options: &Options) -> Result {
        let [log] = options.operands.as_slice() else { return Err(usage("llog_print")) };
        let logs = self.site.disk(&self.mgs()?)?.mgs;
        // The log may not exist. Even the log `params` is missing until the first `set_param -P`.
        if !logs.logs.contains_key(log) {
            return Err(Exit::errno(Errno::NOENT, format_args!("{log}: OBD_IOC_LLOG_PRINT failed")));
        }
        let limit = |name, default| options.value(name).and_then(|text| text.parse().ok()).unwrap_or(default);
        let start = limit("start", 1);
        let end = limit("end", usize::MAX);
        let records = if options.has("raw") { logs.print_raw(log) } else { logs.print(log) };
        // These versions treat a batch that prints nothing as the end of the log (LU-16167).
        let stops_early = matches!(self.site.version_numbers(self.host), [2, 15, 0..=3]);
        let mut next_batch = 0;
        for (index, line) in records.iter().filter(|(index, _)| (start..=end).contains(index)) {
            let batch = (index - start) / RECORDS_PER_BATCH;
            if stops_early && batch > next_batch {
                break;
            }
            next_batch = batch + 1;
            println!("{line}");
        }
        Ok(())
    }

    /// Implements `llog_cancel`, for parameter records only. Hosts that have already applied the record keep
    /// its value.
    fn cancel_record(&self, options: &Options) -> Result {
        let mixes_forms = !self.is_before([2, 13, 0]);
        let (log, index) = match (options.operands.as_slice(), options.value("log_idx")) {
            ([log], Some(index)) if mixes_forms => (log, index),
            ([log, index], None) => (log, index.as_str()),
            _ => return Err(usage("llog_cancel")),
        };
        let index = index.parse().map_err(|_| usage("llog_cancel"))?;
        if self.site.change_disk(&self.mgs()?, |disk| disk.mgs.cancel(log, index))? {
            return Ok(());
        }
        Err(Exit::errno(Errno::NOENT, format_args!("llog_cancel: cancel catalog '{log}:{index}' failed")))
    }

    /// Implements `replace_nids`, which is allowed only while nothing but the MGS is running
    /// (`mgs_replace_nids` in `lustre/mgs/mgs_llog.c`).
    fn replace_nids(&self, arguments: &[String]) -> Result {
        let mgs = self.mgs()?;
        let [target, nids] = arguments else { return Err(usage("replace_nids")) };
        let mut near = self.site.all_mounts().filter(|(host, mount)| *host == self.host || mount.mgs == mgs);
        if near.any(|(_, mount)| !mount.is_mgs || mount.target.is_some()) {
            return Err(Exit::errno(Errno::INPROGRESS, "error: replace_nids"));
        } else if mgs::fsname(target).is_empty()
            || split_nodes(nids).flat_map(|node| node.split(',')).any(|nid| !nid.contains('@'))
        {
            return Err(Exit::errno(Errno::INVAL, "error: replace_nids"));
        }
        let replace = |nodes: &mut Vec<String>| *nodes = split_nodes(nids).map(canonical_node).collect();
        Ok(self.site.change_disk(&mgs, |disk| disk.mgs.change_nodes(target, replace))?)
    }

    /// Cancels the records that name the OST, in the logs of clients and MDTs.
    fn del_ost(&self, options: &Options) -> Result {
        let ost =
            options.value("target").filter(|name| name.contains("-OST")).ok_or_else(|| usage("del_ost"))?;
        let mgs = self.mgs()?;
        let is_dry = options.has("dryrun");
        let mut logs = self.site.disk(&mgs)?.mgs;
        let system = mgs::fsname(ost);
        let named = format!(" {ost}");
        if is_dry {
            println!("del_ost: dry run for target {ost}");
        }
        for log in logs.mdts(system).into_iter().chain([mgs::client_log(system)]) {
            println!("config_log: {log}");
            let found: Vec<_> =
                logs.print(&log).into_iter().filter(|(_, line)| line.contains(&named)).collect();
            for (number, line) in found.iter().rev() {
                if is_dry {
                    println!("[DRY RUN] cancel catalog '{log}:{number}':\"{line}\"");
                } else {
                    println!("cancel catalog {log} log_idx {number}: done");
                }
            }
            match found.len() {
                count @ 1.. if !is_dry => println!("del_ost: cancelled {count} catalog entries"),
                _ => println!("del_ost: no catalog entry deleted"),
            }
            for section in logs.logs.get_mut(&log).into_iter().flatten().filter(|_| !is_dry) {
                section.cancelled |= match &section.entry {
                    Entry::Connection { target, .. } => target == ost,
                    Entry::Setting(setting) => setting.record.contains(&named),
                    Entry::Setup(_) => false,
                };
            }
        }
        Ok(self.site.change_disk(&mgs, |disk| disk.mgs = logs)?)
    }
}

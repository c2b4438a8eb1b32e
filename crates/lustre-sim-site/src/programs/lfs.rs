//! A minimal `lfs` on a client (`lustre/utils/lfs.c`), enough to list all targets and to place files on an
//! OST. Files have a name but no content.

use std::path::Path;

use rustix::io::Errno;

use crate::exit::{Exit, Result};
use crate::host::Host;
use crate::mgs;
use crate::options::Options;
use crate::parameters::{Tree, Usage};
use crate::site::Site;

/// A mounted client.
struct Client {
    site: Site,
    point: String,
    /// Sorted by name, so the MDTs come first.
    targets: Vec<Target>,
}

/// A target as a client sees it.
struct Target {
    name: String,
    /// The target's host and disk serial, if it runs at one of the NIDs in the client's log.
    found: Option<(String, String)>,
}

pub fn run(host: &Host, arguments: &[String]) -> Result {
    let Some((command, rest)) = arguments.split_first() else {
        return Err(Exit::unsupported("lfs: interactive mode"));
    };
    // `lfs find` takes long options with one dash, as `find` does.
    let rest: Vec<_> =
        rest.iter().map(|word| if word == "-type" { "--type" } else { word }.to_owned()).collect();
    let options = Options::parse("lfs", "ost|obd|O= type= stripe-index|i=", &rest)?;
    // If the caller runs outside the host's root directory, the path starts with that directory. Remove this
    // prefix.
    let root = host.root.to_string_lossy();
    let path = options.operands.first().map(|path| path.strip_prefix(&*root).unwrap_or(path));
    let client = Client::at(host, path)?;
    let file = path.and_then(|path| path.strip_prefix(&client.point)).unwrap_or_default();
    match command.as_str() {
        "df" => client.df(),
        "find" => client.find(file, options.value("ost")),
        "setstripe" => client.place(file, options.value("stripe-index")),
        "migrate" => {
            let (from, _) = client.files()?.into_iter().find(|(_, name)| name == file).unzip();
            let missing = || Exit::errno(Errno::NOENT, format_args!("lfs migrate: {}{file}", client.point));
            let (_, serial) = from.and_then(|target| target.found.as_ref()).ok_or_else(missing)?;
            client.site.change_disk(serial, |disk| disk.objects.remove(file))?;
            client.place(file, options.value("stripe-index"))
        }
        _ => Err(Exit::unsupported(format_args!("lfs {command}"))),
    }
}

impl Client {
    /// Returns the client mount that contains `path`, or the first client mount if no path is given.
    fn at(host: &Host, path: Option<&str>) -> Result<Self> {
        let site = host.site()?;
        let mut clients = site.mounts(&host.name).iter().filter(|mount| mount.serial.is_none());
        let mount = clients.find(|mount| path.is_none_or(|path| Path::new(path).starts_with(&mount.point)));
        let missing = || match path {
            Some(path) if host.resolve(path).is_none() => {
                Exit::errno(Errno::NOENT, format_args!("lfs: failed for '{path}'"))
            }
            _ => Exit::errno(Errno::NODEV, format_args!("lfs: {}", path.unwrap_or("no client"))),
        };
        let mount = mount.ok_or_else(missing)?.clone();
        let logs = site.disk(&mount.mgs)?.mgs;
        let target = |(name, nodes): (&str, _)| {
            let found = site
                .find_target(name, nodes)
                .and_then(|(host, it)| Some((host.to_owned(), it.serial.clone()?)));
            Target { name: name.to_owned(), found }
        };
        let mut targets: Vec<_> = logs.connections(&mgs::client_log(&mount.fsname)).map(target).collect();
        targets.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { site, point: mount.point, targets })
    }

    fn df(&self) -> Result {
        let line = |name: &str, Usage { total, used }, place: &str| {
            let free = total.saturating_sub(used);
            let percent = (used * 100).div_ceil(total.max(1));
            println!("{name:<20} {total:>11} {used:>11} {free:>11} {percent:>3}%  {place} ");
        };
        println!("UUID                   1K-blocks        Used   Available Use%  Mounted on");
        let mut sum = Usage::default();
        let mut result = Ok(());
        for Target { name, found } in &self.targets {
            let Some((_, serial)) = found else {
                eprintln!("{name}_UUID: Input/output error");
                result = Err(Exit::new(Errno::IO.raw_os_error(), ""));
                continue;
            };
            let kind = if mgs::is_mdt(name) { "MDT" } else { "OST" };
            let space = self.site.usage(serial)?.0;
            line(&format!("{name}_UUID"), space, &format!("{}[{kind}:{}]", self.point, mgs::index(name)));
            if kind == "OST" {
                sum = Usage { total: sum.total + space.total, used: sum.used + space.used };
            }
        }
        println!();
        line("filesystem_summary:", sum, &self.point);
        println!();
        result
    }

    fn find(&self, below: &str, ost: Option<&str>) -> Result {
        if let Some(ost) = ost.filter(|ost| !self.targets.iter().any(|target| target.is(ost))) {
            eprintln!("lfs find: invalid obduuid '{ost}'");
            return Err(Exit::errno(Errno::INVAL, format_args!("lfs: failed for '{}{below}'", self.point)));
        }
        for (target, file) in self.files()? {
            if Path::new(&file).starts_with(below) && ost.is_none_or(|ost| target.is(ost)) {
                println!("{}{file}", self.point);
            }
        }
        Ok(())
    }

    fn files(&self) -> Result<Vec<(&Target, String)>> {
        let mut files = Vec::new();
        for target in &self.targets {
            if let Some((_, serial)) = &target.found {
                files.extend(self.site.disk(serial)?.objects.into_iter().map(|file| (target, file)));
            }
        }
        Ok(files)
    }

    /// Creates a file's object on the requested OST if that OST accepts new objects, otherwise on the first
    /// OST that does.
    fn place(&self, file: &str, wanted: Option<&str>) -> Result {
        let failed = |errno| Exit::errno(errno, format_args!("lfs: cannot create '{}{file}'", self.point));
        let Some(Target { name: mdt, found: Some((mds, _)) }) = self.targets.first() else {
            return Err(failed(Errno::IO));
        };
        let mut open = Vec::new();
        for ost in self.targets.iter().filter(|target| !mgs::is_mdt(&target.name)) {
            let Some((oss, serial)) = &ost.found else { continue };
            let has = |host, pattern: String, value| {
                Tree::of(&self.site, host)
                    .map(|tree| tree.matching(&pattern).any(|(_, it)| it.value == value))
            };
            if !has(mds, format!("osp.{}.{{active,max_create_count}}", mgs::proxy(mdt, &ost.name)), "0")?
                && !has(oss, format!("obdfilter.{}.{{no_create,no_precreate}}", ost.name), "1")?
            {
                open.push((ost, serial));
            }
        }
        let chosen = open.iter().find(|(ost, _)| wanted.is_some_and(|it| ost.is(it))).or(open.first());
        let (_, serial) = chosen.ok_or_else(|| failed(Errno::NOSPC))?;
        self.site.change_disk(serial, |disk| disk.objects.insert(file.to_owned()))?;
        Ok(())
    }
}

impl Target {
    /// Returns whether `text` is this target's index, name or UUID.
    fn is(&self, text: &str) -> bool {
        text.trim_end_matches("_UUID") == self.name || text.parse() == Ok(mgs::index(&self.name))
    }
}

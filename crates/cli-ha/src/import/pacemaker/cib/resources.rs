//! Reads `<resources>`, and applies templates and inheritance.
//!
//! `Element::read` and `Element::ignore` mark an attribute as handled. Any attribute without that mark is
//! later reported as unsupported.

use super::super::cluster::{Container, Operation, Pairs, Primitive};
use super::super::element::Element;
use super::super::options;
use super::{Reader, entries, skip_utilization};

/// The settings that a resource inherits from its enclosing group and clone.
#[derive(Clone, Default)]
struct Inherited {
    ancestors: Vec<String>,
    parameters: Pairs,
    meta: Pairs,
}

impl<'a> Reader<'a> {
    pub(super) fn resources(&mut self, configuration: &'a Element, defaults: Pairs) {
        // A template is read through the primitives that use it. Unused templates have no effect.
        let templates = entries(configuration, "resources", &["template"]);
        self.references.extend(templates.iter().map(|template| (template.id(), Vec::new())));
        let inherited = Inherited { meta: defaults, ..Inherited::default() };
        for element in
            entries(configuration, "resources", &["primitive", "group", "clone", "master", "bundle"])
        {
            self.top_level.push(element.id());
            self.read_resource(element, &inherited);
        }
        for template in templates {
            if self.references.get(template.id()).is_some_and(Vec::is_empty) {
                template.mark_all_read();
            }
        }
    }

    fn read_resource(&mut self, element: &'a Element, inherited: &Inherited) {
        let id = element.id();
        if id.is_empty() || self.references.contains_key(id) {
            return self.reject(element, "its id is missing or repeated", "correct it in the input");
        }
        self.references.insert(id, vec![id]);
        match element.name.as_str() {
            "primitive" => self.read_primitive(element, inherited),
            "bundle" => self.reject(element, "containers are not supported", "run it as a systemd unit"),
            _ => self.read_group_or_clone(element, inherited),
        }
    }

    /// Overrides inherited settings with those of an element.
    fn override_with(&mut self, element: &'a Element, inherited: &mut Inherited) {
        skip_utilization(element);
        let meta = self.pairs(element, "meta_attributes");
        options::report_unsupported_meta(&format!("{} {}", element.name, element.id()), &meta, self.report);
        inherited.meta.extend(meta);
        inherited.parameters.extend(self.pairs(element, "instance_attributes"));
    }

    /// Reads a group or a clone, and the resources inside it.
    fn read_group_or_clone(&mut self, element: &'a Element, inherited: &Inherited) {
        let is_group = element.name == "group";

        // The members inherit the container's parameters and meta attributes.
        let mut inherited = inherited.clone();
        inherited.ancestors.push(element.id().to_owned());
        self.override_with(element, &mut inherited);

        // The members are the primitives that the children append to the cluster.
        let primitives_before = self.cluster.primitives.len();
        let devices_before = self.cluster.fence_devices.len();
        for child in element.read_children(if is_group { &["primitive"] } else { &["primitive", "group"] }) {
            self.read_resource(child, &inherited);
        }
        let members: Vec<String> =
            self.cluster.primitives[primitives_before..].iter().map(|member| member.id.clone()).collect();

        // `members` does not include fence devices. A group or clone of only fence devices needs no
        // translation, because the manager calls fence devices itself.
        if members.is_empty() {
            return;
        }
        if self.cluster.fence_devices.len() > devices_before {
            self.report.error(format!(
                "{}: it mixes fence devices and resources; check that the resources do not depend on the \
                 devices",
                element.label()
            ));
        }

        // `<master>` is the old form of a promotable clone.
        let mut container = Container { id: element.id().to_owned(), members, meta: inherited.meta };
        if element.name == "master" {
            container.meta.insert("promotable".to_owned(), "true".to_owned());
        }
        if is_group {
            self.cluster.groups.push(container);
        } else {
            self.cluster.clones.push(container);
        }
    }

    /// Reads a primitive, applies its template and what it inherits from its group or clone, and adds it to
    /// the cluster. A primitive of the class `stonith` is added as a fence device. A primitive with an
    /// unknown template is reported and left out.
    fn read_primitive(&mut self, element: &'a Element, inherited: &Inherited) {
        let mut template = None;
        if let Some(name) = element.read("template") {
            template = self.index.get(&("template", name)).copied();
            if template.is_none() {
                return self.reject(
                    element,
                    format!("template {name} is not defined"),
                    "import the complete CIB",
                );
            }
            // A constraint on a template applies to all primitives that use it.
            self.references.entry(name).or_default().push(element.id());
        }

        // The template overrides the enclosing group and clone, and the primitive overrides the template.
        let mut inherited = inherited.clone();
        for source in template.into_iter().chain([element]) {
            self.override_with(source, &mut inherited);
        }

        // An operation of the primitive replaces those of the template with the same name.
        let mut operations = self.read_operations(element);
        if let Some(template) = template {
            let mut defaults = self.read_operations(template);
            defaults.retain(|default| operations.iter().all(|own| own.name != default.name));
            operations.extend(defaults);
        }

        // With a template, only the template names the resource agent.
        let agent = template.unwrap_or(element);
        let [class, provider, kind] =
            ["class", "provider", "type"].map(|name| agent.read(name).unwrap_or_default().to_owned());
        let Inherited { ancestors, parameters, meta } = inherited;
        let primitive = Primitive {
            id: element.id().to_owned(),
            class,
            provider,
            kind,
            parameters,
            meta,
            operations,
            ancestors,
        };

        if primitive.class == "stonith" {
            self.cluster.fence_devices.push(primitive);
        } else {
            self.cluster.primitives.push(primitive);
        }
    }

    fn read_operations(&mut self, element: &'a Element) -> Vec<Operation> {
        let mut operations = Vec::new();
        for list in element.read_children(&["operations"]) {
            let Some(list) = self.resolve(list) else { continue };
            for operation in list.read_children(&["op"]) {
                let mut settings = self.pairs(operation, "instance_attributes");
                settings.extend(self.pairs(operation, "meta_attributes"));
                settings.extend(operation.read_attributes().map(|(name, value)| (name.into(), value.into())));
                let name = settings.remove("name").unwrap_or_default();
                operations.push(Operation { name, settings });
            }
        }
        operations
    }
}

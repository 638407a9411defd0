package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

type kind int

const (
	scalar kind = iota
	list
	record   // a mapping whose keys are fixed by the Compose specification
	named    // a mapping with keys that the user chooses
	anything // any YAML value; its content is not checked
)

// valueSchema describes one value of the Compose specification, in its long syntax.
type valueSchema struct {
	kind    kind
	fields  fields       // for a mapping with fixed keys: the schema of each key
	element *valueSchema // for a list, or a mapping with user-chosen keys: the schema of each element
	// Both hooks are optional. expandShort converts the value's short syntax. postProcess runs once the value's contents are
	// in the long syntax.
	expandShort, postProcess func(*document, *Node)
	identity                 func(*Node) string // returns a list item's key; a later item replaces an earlier one with the same key
	replaced                 bool               // a later file replaces the value instead of merging into it
}

type fields map[string]*valueSchema

// addAll adds each of the space-separated keys with the same schema, and returns the map.
func (f fields) addAll(s *valueSchema, keys string) fields {
	for key := range strings.FieldsSeq(keys) {
		f[key] = s
	}
	return f
}

// mappingWithFixedKeys returns the schema of a mapping with fixed keys. The keys are the given fields, plus the space-separated
// scalarKeys, which take plain values.
func mappingWithFixedKeys(scalarKeys string, f fields) *valueSchema {
	if f == nil {
		f = fields{}
	}
	return &valueSchema{kind: record, fields: f.addAll(&valueSchema{}, scalarKeys)}
}

func listOf(each *valueSchema) *valueSchema         { return &valueSchema{kind: list, element: each} }
func namedMappingOf(each *valueSchema) *valueSchema { return &valueSchema{kind: named, element: each} }

func (s valueSchema) withShortSyntax(f func(*document, *Node)) *valueSchema {
	s.expandShort = f
	return &s
}
func (s valueSchema) withPostProcessing(f func(*document, *Node)) *valueSchema {
	s.postProcess = f
	return &s
}
func (s valueSchema) identifiedBy(f func(*Node) string) *valueSchema { s.identity = f; return &s }
func (s valueSchema) replacedOnMerge() *valueSchema                  { s.replaced = true; return &s }

// child returns the schema of an entry or an item, or nil if the specification does not have the key.
func (s *valueSchema) child(key string) *valueSchema {
	switch {
	case s.kind == anything:
		return s
	case s.kind != record:
		return s.element
	case strings.HasPrefix(key, "x-") && !looksLikeGanglionKey(key):
		return &valueSchema{kind: anything}
	}
	return s.fields[key]
}

// wrapScalarUnderKey returns a function that expands a short syntax: it turns a scalar X into the mapping {key: X}.
func wrapScalarUnderKey(key string) func(*document, *Node) {
	return func(_ *document, n *Node) {
		if n.Scalar {
			n.add(key, n.detach())
		}
	}
}

// schema returns the schema of a whole Compose file. It is built on first use.
var schema = sync.OnceValue(func() *valueSchema {
	var (
		own     = newExtensionSchemas()
		text    = &valueSchema{}
		free    = &valueSchema{kind: anything}
		boolean = text.withPostProcessing((*document).normalizeBool)
		integer = text.withPostProcessing((*document).normalizeInt)
		local   = text.withPostProcessing((*document).resolveLocalPath)
		texts   = listOf(text)
		set     = texts.identifiedBy((*Node).String)
		pairs   = namedMappingOf(text.withPostProcessing((*document).normalizeScalar).replacedOnMerge()).withShortSyntax((*document).expandPairs)
		words   = texts.withShortSyntax((*document).splitCommand).replacedOnMerge()
		hosts   = namedMappingOf(texts).withShortSyntax((*document).expandHosts)
		ulimits = namedMappingOf(mappingWithFixedKeys("", fields{"soft": integer, "hard": integer}).withShortSyntax(expandUlimit))
		fileRef = mappingWithFixedKeys("source target uid gid",
			fields{"mode": text.withPostProcessing((*document).normalizeFileMode)}).withShortSyntax(wrapScalarUnderKey("source"))
		hook     = mappingWithFixedKeys("user working_dir", fields{"command": words, "privileged": boolean, "environment": pairs})
		rollout  = mappingWithFixedKeys("delay failure_action monitor max_failure_ratio order", fields{"parallelism": integer})
		resource = func(keys string, f fields) *valueSchema {
			f["external"], f["labels"] = boolean, pairs
			return namedMappingOf(mappingWithFixedKeys("name "+keys, f).withShortSyntax((*document).expandExternal))
		}
	)

	build := mappingWithFixedKeys("dockerfile dockerfile_inline network provenance sbom target shm_size isolation", fields{
		"context":             text.withPostProcessing((*document).resolveBuildContext),
		"additional_contexts": namedMappingOf(text.withPostProcessing((*document).resolveBuildContext)).withShortSyntax((*document).expandPairs),
		"extra_hosts":         hosts, "secrets": listOf(fileRef), "ulimits": ulimits, "tags": set,
	}.addAll(pairs, "args ssh labels").addAll(boolean, "no_cache pull privileged").
		addAll(texts, "entitlements cache_from cache_to no_cache_filter platforms")).withShortSyntax(wrapScalarUnderKey("context"))

	deploy := mappingWithFixedKeys("mode endpoint_mode", fields{
		"replicas": integer, "labels": pairs, "update_config": rollout, "rollback_config": rollout,
		"resources": mappingWithFixedKeys("", fields{
			"limits":       mappingWithFixedKeys("cpus memory", fields{"pids": integer}),
			"reservations": mappingWithFixedKeys("cpus memory", fields{"generic_resources": listOf(free), "devices": listOf(free)}),
		}),
		"restart_policy": mappingWithFixedKeys("condition delay window", fields{"max_attempts": integer}),
		"placement": mappingWithFixedKeys("", fields{
			"constraints": texts, "preferences": listOf(mappingWithFixedKeys("spread", nil)), "max_replicas_per_node": integer,
		}),
	})

	volume := mappingWithFixedKeys("type source target consistency", fields{
		"read_only": boolean, Extension: own.mount,
		"bind":   mappingWithFixedKeys("propagation recursive selinux", fields{"create_host_path": boolean}),
		"volume": mappingWithFixedKeys("subpath", fields{"labels": pairs, "nocopy": boolean}),
		"tmpfs":  mappingWithFixedKeys("size mode", nil),
		"image":  mappingWithFixedKeys("subpath", nil),
	}).withShortSyntax((*document).expandShortVolume).withPostProcessing((*document).checkVolumeAndAddDefaults)
	port := mappingWithFixedKeys("name mode host_ip published protocol app_protocol",
		fields{"target": integer}).withPostProcessing((*document).checkPortAndAddDefaults)
	attachment := mappingWithFixedKeys("interface_name ipv4_address ipv6_address mac_address priority gw_priority",
		fields{"aliases": set, "link_local_ips": set, "driver_opts": pairs, "use_service_name_alias": boolean})

	service := mappingWithFixedKeys(`cgroup cgroup_parent container_name cpu_percent cpu_rt_period cpu_rt_runtime cpus cpuset domainname hostname image ipc
		isolation mac_address mem_limit mem_reservation mem_swappiness memswap_limit network_mode pid platform pull_policy pull_refresh_after
		restart runtime shm_size stop_grace_period stop_signal umask user userns_mode uts working_dir`, fields{
		"build": build, "deploy": deploy, "command": words, "entrypoint": words, "extra_hosts": hosts, "ulimits": ulimits,
		Extension: own.service, Extension + "-route": free,
		"configs": listOf(fileRef).identifiedBy(func(n *Node) string { return fileTarget(n, "configs") }),
		"secrets": listOf(fileRef).identifiedBy(func(n *Node) string { return fileTarget(n, "secrets") }),
		"depends_on": namedMappingOf(mappingWithFixedKeys("condition",
			fields{"restart": boolean, "required": boolean})).withShortSyntax((*document).expandDependencies),
		"devices": listOf(mappingWithFixedKeys("source target permissions",
			nil).withShortSyntax((*document).expandDevice)).identifiedBy(identityByField("target")),
		"dns": set.withPostProcessing(removeEmptyItems),
		"env_file": listOf(mappingWithFixedKeys("format",
			fields{"path": local, "required": boolean}).withShortSyntax(wrapScalarUnderKey("path"))).identifiedBy(identityByField("path")),
		"label_file": listOf(local),
		"extends":    mappingWithFixedKeys("service", fields{"file": local}).withShortSyntax(wrapScalarUnderKey("service")),
		"healthcheck": mappingWithFixedKeys("interval timeout start_period start_interval",
			fields{"test": texts.withShortSyntax(expandShellTest).replacedOnMerge(), "retries": integer, "disable": boolean}),
		"logging":  mappingWithFixedKeys("driver", fields{"options": pairs}),
		"networks": namedMappingOf(attachment).withShortSyntax((*document).expandNames),
		"ports":    listOf(port).withShortSyntax((*document).expandPorts).identifiedBy(portIdentity),
		"volumes":  listOf(volume).identifiedBy(identityByField("target")),
	}.addAll(pairs, "annotations environment labels sysctls").
		addAll(boolean, "attach init oom_kill_disable privileged read_only stdin_open tty use_api_socket").
		addAll(integer, "cpu_count cpu_period cpu_quota cpu_shares oom_score_adj pids_limit scale").
		addAll(set, "cap_add cap_drop dns_opt dns_search expose links profiles tmpfs").
		addAll(texts, "device_cgroup_rules external_links group_add security_opt volumes_from").
		addAll(listOf(hook), "post_start pre_stop").
		addAll(free, "blkio_config credential_spec develop gpus models pre_start provider storage_opt"))

	subnet := mappingWithFixedKeys("subnet ip_range gateway", fields{"aux_addresses": pairs})
	return mappingWithFixedKeys("version name", fields{
		"include": listOf(mappingWithFixedKeys("", fields{
			"path": listOf(local), "env_file": listOf(local), "project_directory": local,
		}).withShortSyntax(wrapScalarUnderKey("path"))),
		"services": namedMappingOf(service),
		"networks": resource("driver", fields{
			"driver_opts": pairs,
			"ipam":        mappingWithFixedKeys("driver", fields{"config": listOf(subnet).identifiedBy(identityByField("subnet")), "options": pairs}),
		}.addAll(boolean, "internal enable_ipv4 enable_ipv6 attachable")),
		"volumes": namedMappingOf(resource("driver", fields{"driver_opts": pairs, Extension: own.volume}).element.withPostProcessing((*document).resolveBoundVolume)),
		"secrets": resource("environment driver template_driver", fields{"file": local, "driver_opts": pairs, "content": text}),
		"configs": resource("environment content template_driver", fields{"file": local}),
		"models":  free, "jobs": free, Extension: own.project,
	})
})

func identityByField(key string) func(*Node) string {
	return func(n *Node) string { return n.Get(key).String() }
}

// toLongSyntax rewrites a node to Compose's long syntax, and checks it against its schema. keyPath names the node in error
// messages.
func (d *document) toLongSyntax(n *Node, s *valueSchema, keyPath string) {
	if s == nil || s.kind == anything || n.Null || d.err != nil {
		return
	}

	if d.currentPath = keyPath; s.expandShort != nil {
		s.expandShort(d, n)
	}
	switch {
	case s.kind == scalar && !n.Scalar:
		d.failAtCurrentPath(n, "must be one value, not a list or a mapping; quote a value that has a colon and a space, or begins with [ or {")
	case s.kind == list && len(n.Entries) > 0:
		d.failAtCurrentPath(n, `must be a list; begin each item with "- "`)
	case s.kind == list && n.Scalar:
		n.Items = []*Node{n.detach()}
	case s.kind >= record && (n.Scalar || len(n.Items) > 0):
		d.failAtCurrentPath(n, `must be a mapping; write each entry as "KEY: VALUE"`)
	}

	for _, item := range n.Items {
		if item.Null {
			d.fail(item.Pos, "%s has an empty item; remove it, or give it a value", keyPath)
		}
		d.toLongSyntax(item, s.element, keyPath)
	}
	for _, e := range n.Entries {
		d.toLongSyntax(e, s.child(e.Key), strings.TrimPrefix(keyPath+"."+e.displayKey(), "."))
	}

	if d.currentPath = keyPath; d.err != nil {
		return
	}
	if s.postProcess != nil {
		s.postProcess(d, n)
	}
	if s.identity != nil {
		n.Items = deduplicate(n.Items, s.identity)
	}
}

// merge merges an overriding node into base, and returns the result. It may modify both nodes, so the caller must not use
// them again.
func merge(base, override *Node, s *valueSchema) *Node {
	s = cmp.Or(s, &valueSchema{kind: anything})
	switch {
	case s.replaced, base.Empty() && !override.Null:
		return override
	case override.Null:
		return base
	case override.Scalar, base.Scalar, len(base.Items) > 0 && len(override.Entries) > 0, len(base.Entries) > 0 && len(override.Items) > 0:
		return override
	case len(base.Items) > 0 && s.identity != nil:
		base.Items = deduplicate(append(base.Items, override.Items...), s.identity)
	case len(base.Items) > 0:
		base.Items = deduplicate(append(base.Items, override.Items...), (*Node).fingerprint)
	}

	// The options of one logging driver mean nothing to another.
	if baseDriver, overrideDriver := base.Get("driver"), override.Get("driver"); s.kind == record &&
		base.Key == "logging" && baseDriver != nil && overrideDriver != nil && baseDriver.Text != overrideDriver.Text {
		return override
	}

	known := base.entriesByKey()
	for _, e := range override.Entries {
		if old := known[e.Key]; old != nil {
			*old = *merge(old, e, s.child(e.Key))
		} else {
			base.Entries = append(base.Entries, e)
		}
	}
	return base
}

// prune removes two kinds of key from the tree: standard keys whose value is null, and keys that are not in the Compose
// specification. The latter are listed in Project.Unknown.
func (p *Project) prune(n *Node, s *valueSchema, service string, path []string) {
	if s.kind == anything {
		return
	}
	for _, item := range n.Items {
		p.prune(item, s.element, service, path)
	}
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
		inner, below := s.child(e.Key), append(slices.Clip(path), e.displayKey())
		switch {
		case inner == nil && len(p.Unknown) < maxWarnings:
			near := cmp.Or(s.suggestXGanglionKey(e.Key), syntax.Nearest(e.Key, slices.Sorted(maps.Keys(s.fields))))
			p.Unknown = append(p.Unknown, UnknownKey{Pos: e.Pos, Service: service, Path: strings.Join(below, "."), Near: near})
		case inner == nil:
		case s == schema().fields["services"]:
			p.prune(e, inner, e.Key, nil)
		default:
			p.prune(e, inner, service, below)
		}
		return inner == nil || e.Null && s.kind == record
	})
}

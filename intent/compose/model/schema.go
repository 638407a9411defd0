package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/intent"
)

type kind int

const (
	scalar kind = iota
	list
	record   // a mapping with the keys of the specification
	named    // a mapping with keys that the user chooses
	anything // not checked
)

// shape describes a value of the Compose specification in its long syntax.
type shape struct {
	kind   kind
	fields fields // of a record
	each   *shape // of a list or of a named mapping
	// before rewrites the short syntax. after sees the value when its contents have their long form.
	before, after func(*document, *Node)
	identity      func(*Node) string // of an item: a later one replaces an earlier one
	replaced      bool               // a later file replaces the value instead of merging into it
}

type fields map[string]*shape

// all adds keys of one shape.
func (f fields) all(s *shape, keys string) fields {
	for key := range strings.FieldsSeq(keys) {
		f[key] = s
	}
	return f
}

// recordOf returns a record that has f, and the keys in texts as scalars.
func recordOf(texts string, f fields) *shape {
	if f == nil {
		f = fields{}
	}
	return &shape{kind: record, fields: f.all(&shape{}, texts)}
}

func listOf(each *shape) *shape  { return &shape{kind: list, each: each} }
func namedOf(each *shape) *shape { return &shape{kind: named, each: each} }

func (s shape) short(f func(*document, *Node)) *shape { s.before = f; return &s }
func (s shape) then(f func(*document, *Node)) *shape  { s.after = f; return &s }
func (s shape) by(f func(*Node) string) *shape        { s.identity = f; return &s }
func (s shape) whole() *shape                         { s.replaced = true; return &s }

// child returns the shape of an entry or an item, or nil if the specification does not have the key.
func (s *shape) child(key string) *shape {
	switch {
	case s.kind == anything:
		return s
	case s.kind != record:
		return s.each
	case strings.HasPrefix(key, "x-") && !meansExtension(key):
		return &shape{kind: anything}
	}
	return s.fields[key]
}

// under returns a short syntax in which a scalar stands for a mapping with this key.
func under(key string) func(*document, *Node) {
	return func(_ *document, n *Node) {
		if n.Scalar {
			n.add(key, n.detach())
		}
	}
}

// schema returns the shape of a file. It is built on first use.
var schema = sync.OnceValue(func() *shape {
	var (
		own      = newExtensions()
		text     = &shape{}
		free     = &shape{kind: anything}
		boolean  = text.then((*document).boolean)
		integer  = text.then((*document).integer)
		local    = text.then((*document).localPath)
		texts    = listOf(text)
		set      = texts.by((*Node).String)
		pairs    = namedOf(text.then((*document).typed).whole()).short((*document).pairs)
		words    = texts.short((*document).words).whole()
		hosts    = namedOf(texts).short((*document).hosts)
		ulimits  = namedOf(recordOf("", fields{"soft": integer, "hard": integer}).short(ulimit))
		fileRef  = recordOf("source target uid gid", fields{"mode": text.then((*document).fileMode)}).short(under("source"))
		hook     = recordOf("user working_dir", fields{"command": words, "privileged": boolean, "environment": pairs})
		rollout  = recordOf("delay failure_action monitor max_failure_ratio order", fields{"parallelism": integer})
		resource = func(keys string, f fields) *shape {
			f["external"], f["labels"] = boolean, pairs
			return namedOf(recordOf("name "+keys, f).short((*document).external))
		}
	)
	build := recordOf("dockerfile dockerfile_inline network provenance sbom target shm_size isolation", fields{
		"context": text.then((*document).context), "additional_contexts": namedOf(text.then((*document).context)).short((*document).pairs),
		"extra_hosts": hosts, "secrets": listOf(fileRef), "ulimits": ulimits, "tags": set,
	}.all(pairs, "args ssh labels").all(boolean, "no_cache pull privileged").
		all(texts, "entitlements cache_from cache_to no_cache_filter platforms")).short(under("context"))
	deploy := recordOf("mode endpoint_mode", fields{
		"replicas": integer, "labels": pairs, "update_config": rollout, "rollback_config": rollout,
		"resources": recordOf("", fields{
			"limits":       recordOf("cpus memory", fields{"pids": integer}),
			"reservations": recordOf("cpus memory", fields{"generic_resources": listOf(free), "devices": listOf(free)}),
		}),
		"restart_policy": recordOf("condition delay window", fields{"max_attempts": integer}),
		"placement":      recordOf("", fields{"constraints": texts, "preferences": listOf(recordOf("spread", nil)), "max_replicas_per_node": integer}),
	})
	volume := recordOf("type source target consistency", fields{
		"read_only": boolean, Extension: own.mount,
		"bind":   recordOf("propagation recursive selinux", fields{"create_host_path": boolean}),
		"volume": recordOf("subpath", fields{"labels": pairs, "nocopy": boolean}),
		"tmpfs":  recordOf("size mode", nil),
		"image":  recordOf("subpath", nil),
	}).short((*document).shortVolume).then((*document).volume)
	port := recordOf("name mode host_ip published protocol app_protocol", fields{"target": integer}).then((*document).port)
	attachment := recordOf("interface_name ipv4_address ipv6_address mac_address priority gw_priority",
		fields{"aliases": set, "link_local_ips": set, "driver_opts": pairs, "use_service_name_alias": boolean})
	service := recordOf(`cgroup cgroup_parent container_name cpu_percent cpu_rt_period cpu_rt_runtime cpus cpuset domainname hostname image ipc
		isolation mac_address mem_limit mem_reservation mem_swappiness memswap_limit network_mode pid platform pull_policy pull_refresh_after
		restart runtime shm_size stop_grace_period stop_signal umask user userns_mode uts working_dir`, fields{
		"build": build, "deploy": deploy, "command": words, "entrypoint": words, "extra_hosts": hosts, "ulimits": ulimits,
		Extension: own.service, Extension + "-route": free,
		"configs":    listOf(fileRef).by(func(n *Node) string { return target(n, "configs") }),
		"secrets":    listOf(fileRef).by(func(n *Node) string { return target(n, "secrets") }),
		"depends_on": namedOf(recordOf("condition", fields{"restart": boolean, "required": boolean})).short((*document).dependencies),
		"devices":    listOf(recordOf("source target permissions", nil).short((*document).device)).by(valueOf("target")),
		"dns":        set.then(withoutEmpty),
		"env_file":   listOf(recordOf("format", fields{"path": local, "required": boolean}).short(under("path"))).by(valueOf("path")),
		"label_file": listOf(local),
		"extends":    recordOf("service", fields{"file": local}).short(under("service")),
		"healthcheck": recordOf("interval timeout start_period start_interval",
			fields{"test": texts.short(shellTest).whole(), "retries": integer, "disable": boolean}),
		"logging":  recordOf("driver", fields{"options": pairs}),
		"networks": namedOf(attachment).short((*document).names),
		"ports":    listOf(port).short((*document).ports).by(portIdentity),
		"volumes":  listOf(volume).by(valueOf("target")),
	}.all(pairs, "annotations environment labels sysctls").
		all(boolean, "attach init oom_kill_disable privileged read_only stdin_open tty use_api_socket").
		all(integer, "cpu_count cpu_period cpu_quota cpu_shares oom_score_adj pids_limit scale").
		all(set, "cap_add cap_drop dns_opt dns_search expose links profiles tmpfs").
		all(texts, "device_cgroup_rules external_links group_add security_opt volumes_from").
		all(listOf(hook), "post_start pre_stop").
		all(free, "blkio_config credential_spec develop gpus models pre_start provider storage_opt"))
	subnet := recordOf("subnet ip_range gateway", fields{"aux_addresses": pairs})
	return recordOf("version name", fields{
		"include":  listOf(recordOf("", fields{"path": listOf(local), "env_file": listOf(local), "project_directory": local}).short(under("path"))),
		"services": namedOf(service),
		"networks": resource("driver", fields{
			"driver_opts": pairs,
			"ipam":        recordOf("driver", fields{"config": listOf(subnet).by(valueOf("subnet")), "options": pairs}),
		}.all(boolean, "internal enable_ipv4 enable_ipv6 attachable")),
		"volumes": namedOf(resource("driver", fields{"driver_opts": pairs, Extension: own.volume}).each.then((*document).boundVolume)),
		"secrets": resource("environment driver template_driver", fields{"file": local, "driver_opts": pairs, "content": text}),
		"configs": resource("environment content template_driver", fields{"file": local}),
		"models":  free, "jobs": free, Extension: own.project,
	})
})

func valueOf(key string) func(*Node) string {
	return func(n *Node) string { return n.Get(key).String() }
}

// lengthen rewrites n to its long syntax, and checks its form. where names n in messages.
func (d *document) lengthen(n *Node, s *shape, where string) {
	if s == nil || s.kind == anything || n.Null || d.err != nil {
		return
	}
	if d.where = where; s.before != nil {
		s.before(d, n)
	}
	switch {
	case s.kind == scalar && !n.Scalar:
		d.invalid(n, "must be one value, not a list or a mapping; quote a value that has a colon and a space, or begins with [ or {")
	case s.kind == list && len(n.Entries) > 0:
		d.invalid(n, `must be a list; begin each item with "- "`)
	case s.kind == list && n.Scalar:
		n.Items = []*Node{n.detach()}
	case s.kind >= record && (n.Scalar || len(n.Items) > 0):
		d.invalid(n, `must be a mapping; write each entry as "KEY: VALUE"`)
	}
	for _, item := range n.Items {
		if item.Null {
			d.fail(item.Pos, "%s has an empty item; remove it, or give it a value", where)
		}
		d.lengthen(item, s.each, where)
	}
	for _, e := range n.Entries {
		d.lengthen(e, s.child(e.Key), strings.TrimPrefix(where+"."+e.name(), "."))
	}
	if d.where = where; d.err != nil {
		return
	}
	if s.after != nil {
		s.after(d, n)
	}
	if s.identity != nil {
		n.Items = unique(n.Items, s.identity)
	}
}

// merge returns base with over merged into it. It uses up both.
func merge(base, over *Node, s *shape) *Node {
	s = cmp.Or(s, &shape{kind: anything})
	switch {
	case s.replaced, base.Empty() && !over.Null:
		return over
	case over.Null:
		return base
	case over.Scalar, base.Scalar, len(base.Items) > 0 && len(over.Entries) > 0, len(base.Entries) > 0 && len(over.Items) > 0:
		return over
	case len(base.Items) > 0 && s.identity != nil:
		base.Items = unique(append(base.Items, over.Items...), s.identity)
	case len(base.Items) > 0:
		base.Items = unique(append(base.Items, over.Items...), (*Node).fingerprint)
	}
	// The options of one logging driver mean nothing to another.
	if was, is := base.Get("driver"), over.Get("driver"); s.kind == record && base.Key == "logging" && was != nil && is != nil && was.Text != is.Text {
		return over
	}
	known := base.index()
	for _, e := range over.Entries {
		if old := known[e.Key]; old != nil {
			*old = *merge(old, e, s.child(e.Key))
		} else {
			base.Entries = append(base.Entries, e)
		}
	}
	return base
}

// prune removes the null fields of records, and the keys that the specification does not have.
func (p *Project) prune(n *Node, s *shape, service string, path []string) {
	if s.kind == anything {
		return
	}
	for _, item := range n.Items {
		p.prune(item, s.each, service, path)
	}
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
		inner, below := s.child(e.Key), append(slices.Clip(path), e.name())
		switch {
		case inner == nil && len(p.Unknown) < maxWarnings:
			near := cmp.Or(s.nearExtension(e.Key), intent.Nearest(e.Key, slices.Sorted(maps.Keys(s.fields))))
			p.Unknown = append(p.Unknown, Unknown{Pos: e.Pos, Service: service, Path: strings.Join(below, "."), Near: near})
		case inner == nil:
		case s == schema().fields["services"]:
			p.prune(e, inner, e.Key, nil)
		default:
			p.prune(e, inner, service, below)
		}
		return inner == nil || e.Null && s.kind == record
	})
}

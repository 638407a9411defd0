package model

import (
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	described "github.com/ganglion-mesh/ganglion/internal/fields"
)

// Extension is the key below which a project, a service, a volume and a mount have blocks of HCL.
// Its mirror and backup are mappings. Off tells those that the file has as false.
const Extension = "x-ganglion"

// offKey is an entry of each mirror and backup, so that a later file can turn one off or on.
const offKey = "x-off"

// Off reports whether the file has false for a mirror or a backup.
func (n *Node) Off() bool { return n.Get(offKey).True() }

// extensions holds the shapes of Extension.
type extensions struct{ project, service, volume, mount *shape }

func newExtensions() extensions {
	data := func() fields {
		return fields{
			"mirror": blockOf(reflect.TypeFor[intent.Mirror]()).short(switched("")),
			"backup": blockOf(reflect.TypeFor[intent.Backup]()).short(switched("to")),
		}
	}
	app := func() fields {
		f := data()
		f["update"], f["place"] = blockOf(reflect.TypeFor[intent.Update]()), blockOf(reflect.TypeFor[intent.Place]())
		return f
	}
	project, service := app(), app()
	project["backup_target"] = namedOf(blockOf(reflect.TypeFor[intent.BackupTarget]()))
	project["notify"] = namedOf(blockOf(reflect.TypeFor[intent.Notify]()))
	project["host"] = namedOf(blockOf(reflect.TypeFor[intent.Host]()))
	service["route"] = &shape{kind: anything}
	service["secret"] = namedOf(blockOf(reflect.TypeFor[intent.Secret]()))
	check := blockOf(reflect.TypeFor[intent.Check]())
	check.fields["type"] = &shape{}
	service["port"], service["check"] = namedOf(blockOf(reflect.TypeFor[intent.Port]())), listOf(check).whole()
	mount := data()
	mount["as"] = &shape{}
	return extensions{project: blocks(project), service: blocks(service), volume: blocks(data()), mount: blocks(mount)}
}

// blockOf returns the shape of a block of HCL.
func blockOf(t reflect.Type) *shape {
	all, text := fields{}, &shape{}
	for _, f := range described.Of(t) {
		switch kind := t.Field(f.Index).Type.Kind(); {
		case f.Label || f.Derived:
		case f.Block != nil:
			all[f.Key] = blockOf(f.Block)
		case t == reflect.TypeFor[intent.Dump](), t == reflect.TypeFor[intent.Check]() && f.Key == "command":
			all[f.Key] = listOf(text).short((*document).words).whole()
		case kind == reflect.Slice:
			all[f.Key] = listOf(text).whole()
		case kind == reflect.Map:
			all[f.Key] = namedOf(text).short((*document).pairs)
		case kind == reflect.Bool, t.Field(f.Index).Type == reflect.TypeFor[*bool]():
			all[f.Key] = text.then((*document).boolean)
		default:
			all[f.Key] = text
		}
	}
	return blocks(all)
}

// blocks returns a record in which a block without a value is an empty one, as "mirror:" is.
func blocks(f fields) *shape {
	return recordOf("", f).then(func(d *document, n *Node) {
		for _, e := range n.Entries {
			if inner := f[e.Key]; e.Null && inner != nil && inner.kind == record {
				e.Null = false
				d.lengthen(e, inner, e.Key)
			}
		}
	})
}

// switched returns a short syntax in which a boolean turns a block on or off. Any other scalar is
// the value of key, if there is one.
func switched(key string) func(*document, *Node) {
	return func(d *document, n *Node) {
		word := strings.ToLower(n.Text)
		off := slices.Contains([]string{"false", "no", "off"}, word)
		switch {
		case off, slices.Contains([]string{"true", "yes", "on"}, word):
			n.detach()
		case n.Scalar && key != "":
			under(key)(d, n)
		case n.Scalar:
			d.invalid(n, "is %s; write true, false, or a mapping such as {every: 5m}", n.quoted())
			return
		}
		if len(n.Items) == 0 {
			n.assume(offKey, strconv.FormatBool(off))
		}
	}
}

// meansExtension reports whether a key that begins with x- is addressed to ganglion.
func meansExtension(key string) bool {
	key = strings.ToLower(key)
	return strings.HasPrefix(key, Extension) || intent.Nearest(key, []string{Extension}) != ""
}

// nearExtension returns the place below Extension for a key of s such as backup or x-ganglion-backup, or "".
func (s *shape) nearExtension(key string) string {
	key = strings.TrimPrefix(key, Extension+"-")
	if own := s.fields[Extension]; own != nil && own.fields[key] != nil {
		return Extension + ": {" + key + ": …}"
	}
	return ""
}

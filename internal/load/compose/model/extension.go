package model

import (
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	described "github.com/ganglion-mesh/ganglion/internal/lib/fields"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Extension is the Compose key that holds ganglion's own settings in a project, a service, a volume or a mount. Its entries
// correspond to HCL blocks. Its "mirror" and "backup" entries are always loaded as mappings, even if written as a boolean;
// Node.IsDisabledBlock reports whether the file wrote false.
const Extension = "x-ganglion"

// offKey is an internal key that records whether x-ganglion.mirror or x-ganglion.backup was set to false. Storing that as an
// ordinary key lets an override file switch the feature off or on when files are merged.
const offKey = "x-off"

// IsDisabledBlock reports whether n is a mirror or backup block that the file turns off with false.
func (n *Node) IsDisabledBlock() bool { return n.Get(offKey).True() }

// extensionSchemas holds the schema of x-ganglion for each place where the key may appear.
type extensionSchemas struct{ project, service, volume, mount *valueSchema }

func newExtensionSchemas() extensionSchemas {
	data := func() fields {
		return fields{
			"mirror": schemaOfHCLBlock(reflect.TypeFor[intent.Mirror]()).withShortSyntax(booleanShortSyntax("")),
			"backup": schemaOfHCLBlock(reflect.TypeFor[intent.Backup]()).withShortSyntax(booleanShortSyntax("to")),
		}
	}
	app := func() fields {
		f := data()
		f["update"], f["place"] = schemaOfHCLBlock(reflect.TypeFor[intent.Update]()), schemaOfHCLBlock(reflect.TypeFor[intent.Place]())
		return f
	}

	project, service := app(), app()
	project["backup_target"] = namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.BackupTarget]()))
	project["notify"] = namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.Notify]()))
	project["sense"] = namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.Sense]()))
	project["host"] = namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.Host]()))
	project["ingress"] = schemaOfHCLBlock(reflect.TypeFor[intent.Ingress]())
	project["reflex"], service["reflex"] = namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.Reflex]())),
		namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.Reflex]()))

	service["schedule"] = &valueSchema{}
	service["max_delay"], service["wait_for"] = &valueSchema{}, listOf(&valueSchema{}).replacedOnMerge()
	service["restart"], service["stop"] = schemaOfHCLBlock(reflect.TypeFor[intent.Restart]()), schemaOfHCLBlock(reflect.TypeFor[intent.Stop]())
	service["route"] = &valueSchema{kind: anything}
	service["secret"] = namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.Secret]()))
	check := schemaOfHCLBlock(reflect.TypeFor[intent.Check]())
	check.fields["type"] = &valueSchema{}
	service["port"], service["check"] = namedMappingOf(schemaOfHCLBlock(reflect.TypeFor[intent.Port]())), listOf(check).replacedOnMerge()

	mount := data()
	mount["as"], mount["same_on_all_hosts"] = &valueSchema{}, schemaOfHCLBlock(reflect.TypeFor[intent.Mount]()).fields["same_on_all_hosts"]
	return extensionSchemas{
		project: schemaAllowingEmptyBlocks(project), service: schemaAllowingEmptyBlocks(service),
		volume: schemaAllowingEmptyBlocks(data()), mount: schemaAllowingEmptyBlocks(mount),
	}
}

// schemaOfHCLBlock derives a YAML schema from the struct type of an HCL block.
func schemaOfHCLBlock(t reflect.Type) *valueSchema {
	all, text := fields{}, &valueSchema{}
	withCommandLine := []reflect.Type{reflect.TypeFor[intent.Check](), reflect.TypeFor[intent.Verify](), reflect.TypeFor[intent.Sense]()}
	for _, f := range described.Of(t) {
		switch kind := t.Field(f.Index).Type.Kind(); {
		case f.Label || f.Derived:
		case t == reflect.TypeFor[intent.Reflex]() && f.Key == "act":
			all[f.Key] = listOf(text.withShortSyntax((*document).joinNestedActions)).replacedOnMerge()
		case f.Block != nil:
			all[f.Key] = schemaOfHCLBlock(f.Block)
		case t == reflect.TypeFor[intent.Dump](), f.Key == "command" && slices.Contains(withCommandLine, t):
			all[f.Key] = listOf(text).withShortSyntax((*document).splitCommand).replacedOnMerge()
		case kind == reflect.Slice:
			all[f.Key] = listOf(text).replacedOnMerge()
		case kind == reflect.Map:
			all[f.Key] = namedMappingOf(text).withShortSyntax((*document).expandPairs)
		case kind == reflect.Bool, t.Field(f.Index).Type == reflect.TypeFor[*bool]():
			all[f.Key] = text.withPostProcessing((*document).normalizeBool)
		default:
			all[f.Key] = text
		}
	}
	return schemaAllowingEmptyBlocks(all)
}

// joinNestedActions turns a nested list of a reflex's actions into one text, which is that list in HCL.
func (d *document) joinNestedActions(n *Node) {
	var calls []string
	for _, item := range n.Items {
		if !item.Scalar {
			return
		}
		calls = append(calls, item.Text)
	}
	if calls != nil {
		n.setValue(&Node{Scalar: true, Text: "[" + strings.Join(calls, ", ") + "]"})
	}
}

// schemaAllowingEmptyBlocks returns the schema of a mapping with fixed keys. A key without a value, such as "mirror:", means
// an empty block.
func schemaAllowingEmptyBlocks(f fields) *valueSchema {
	return mappingWithFixedKeys("", f).withPostProcessing(func(d *document, n *Node) {
		for _, e := range n.Entries {
			if inner := f[e.Key]; e.Null && inner != nil && inner.kind == record {
				e.Null = false
				d.toLongSyntax(e, inner, e.Key)
			}
		}
	})
}

// booleanShortSyntax returns a function that expands the short syntax of a block: a boolean turns the block on or off. Any other
// scalar X becomes the mapping {key: X}, or is refused if key is empty.
func booleanShortSyntax(key string) func(*document, *Node) {
	return func(d *document, n *Node) {
		word := strings.ToLower(n.Text)
		off := slices.Contains([]string{"false", "no", "off"}, word)
		switch {
		case off, slices.Contains([]string{"true", "yes", "on"}, word):
			n.detach()
		case n.Scalar && key != "":
			wrapScalarUnderKey(key)(d, n)
		case n.Scalar:
			d.failAtCurrentPath(n, "is %s; write true, false, or a mapping such as {every: 5m}", n.quoted())
			return
		}
		if len(n.Items) == 0 {
			n.setDefault(offKey, strconv.FormatBool(off))
		}
	}
}

// looksLikeGanglionKey reports whether an x- key is meant for ganglion: it begins with x-ganglion, or looks like a typo of that.
func looksLikeGanglionKey(key string) bool {
	key = strings.ToLower(key)
	return strings.HasPrefix(key, Extension) || syntax.Nearest(key, []string{Extension}) != ""
}

// suggestXGanglionKey returns a hint such as "x-ganglion: {backup: …}" for a key that belongs below x-ganglion, such as
// "backup" or "x-ganglion-backup". It returns "" for other keys.
func (s *valueSchema) suggestXGanglionKey(key string) string {
	key = strings.TrimPrefix(key, Extension+"-")
	if extension := s.fields[Extension]; extension != nil && extension.fields[key] != nil {
		return Extension + ": {" + key + ": …}"
	}
	return ""
}

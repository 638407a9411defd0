// Package hardening has the table of systemd's settings that the block sandbox of an app can carry, and reads their values.
// Validation, placement, the systemd driver and the converter of units all use this table.
package hardening

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
)

// Kind is the form of a key's values.
type Kind int

// The kinds of keys.
const (
	Flag          Kind = iota // true
	Choice                    // one of Key.Words
	Count                     // a positive number
	NoResource                // 0, because another value could raise the host's limit
	Errno                     // the name of an error
	Namespaces                // true, or one line of names
	Paths                     // an absolute path in each value; "-" before it means that it may be missing
	Addresses                 // a network in each value
	Devices                   // a device and its access in each value
	Architectures             // one of Key.Words in each value
	Capabilities              // lines of names; see Line
	Families                  // lines of names
	SystemCalls               // lines of names
)

// Key is one row of the table.
type Key struct {
	Name  string // systemd's name, which is also the name of the field of intent.Sandbox
	Kind  Kind
	Since int      // the first version of systemd that knows the key
	Words []string // the values of a Choice, NoResource or Architectures
}

// keys is never modified. It has no key that can add a right, such as AmbientCapabilities= or SecureBits=. It also has none that
// needs systemd's optional BPF framework, such as SocketBindDeny=, because systemd starts a unit without them if it lacks that.
var keys = []Key{
	{Name: "ProtectSystem", Kind: Choice, Since: 232, Words: []string{True, "full", "strict"}},
	{Name: "ProtectHome", Kind: Choice, Since: 238, Words: []string{True, "read-only", "tmpfs"}},
	{Name: "ProtectProc", Kind: Choice, Since: 247, Words: []string{"noaccess", "invisible", "ptraceable"}},
	{Name: "ProcSubset", Kind: Choice, Since: 247, Words: []string{"pid"}},
	{Name: "ProtectClock", Since: 245},
	{Name: "ProtectControlGroups", Since: 232},
	{Name: "ProtectHostname", Since: 242},
	{Name: "ProtectKernelLogs", Since: 244},
	{Name: "ProtectKernelModules", Since: 232},
	{Name: "ProtectKernelTunables", Since: 232},
	{Name: "PrivateDevices", Since: 209},
	{Name: "PrivateIPC", Since: 248},
	{Name: "PrivateMounts", Since: 239},
	{Name: "PrivateNetwork", Since: 33},
	{Name: "PrivateTmp", Since: 1},
	{Name: "PrivateUsers", Since: 232},
	{Name: "ReadOnlyPaths", Kind: Paths, Since: 231},
	{Name: "ReadWritePaths", Kind: Paths, Since: 231},
	{Name: "InaccessiblePaths", Kind: Paths, Since: 231},
	{Name: "NoExecPaths", Kind: Paths, Since: 248},
	{Name: "ExecPaths", Kind: Paths, Since: 248},
	{Name: "CapabilityBoundingSet", Kind: Capabilities, Since: 21},
	{Name: "NoNewPrivileges", Since: 187},
	{Name: "LockPersonality", Since: 235},
	{Name: "MemoryDenyWriteExecute", Since: 231},
	{Name: "RemoveIPC", Since: 232},
	{Name: "RestrictRealtime", Since: 231},
	{Name: "RestrictSUIDSGID", Since: 242},
	{Name: "RestrictNamespaces", Kind: Namespaces, Since: 233},
	{Name: "RestrictAddressFamilies", Kind: Families, Since: 211},
	{Name: "SystemCallFilter", Kind: SystemCalls, Since: 187},
	{Name: "SystemCallErrorNumber", Kind: Errno, Since: 209},
	{Name: "SystemCallArchitectures", Kind: Architectures, Since: 209, Words: []string{"native", "x86", "x86-64", "x32", "arm", "arm64"}},
	{Name: "DevicePolicy", Kind: Choice, Since: 208, Words: []string{"closed", "strict"}},
	{Name: "DeviceAllow", Kind: Devices, Since: 208},
	{Name: "IPAddressDeny", Kind: Addresses, Since: 235},
	{Name: "IPAddressAllow", Kind: Addresses, Since: 235},
	{Name: "TasksMax", Kind: Count, Since: 227},
	{Name: "LimitMEMLOCK", Kind: NoResource, Since: 1, Words: []string{"0"}},
}

// laterWords has the first version of systemd for the values that are newer than their key, and than version 243.
var laterWords = map[Kind]map[string]int{
	Families:    {None: 249},
	SystemCalls: {"@pkey": 244, "@known": 247, "@sandbox": 254},
}

// Keys returns the table.
func Keys() []Key { return slices.Clone(keys) }

// Lookup returns the row of systemd's key.
func Lookup(name string) (Key, bool) {
	i := slices.IndexFunc(keys, func(k Key) bool { return k.Name == name })
	if i < 0 {
		return Key{}, false
	}
	return keys[i], true
}

// IsList reports whether the key takes several values.
func (k Key) IsList() bool { return k.Kind >= Paths }

// Setting is a key that a block sets.
type Setting struct {
	Key
	Field  string // the key's name in the block
	Values []string
}

// Read returns the settings of an intent.Sandbox, which may be nil. The type is a parameter because package intent imports
// this one.
func Read[Block any](block *Block) (settings []Setting) {
	if block == nil {
		return nil
	}
	v := reflect.ValueOf(block).Elem()
	for _, f := range fields.Of(v.Type()) {
		if !f.IsSet(v) {
			continue
		}
		key, _ := Lookup(v.Type().Field(f.Index).Name)
		values, isList := reflect.TypeAssert[[]string](v.Field(f.Index))
		if !isList {
			values = []string{fmt.Sprint(v.Field(f.Index))}
		}
		settings = append(settings, Setting{key, f.Key, values})
	}
	return settings
}

// Add gives an intent.Sandbox a value that has passed Key.Check. A list keeps its earlier values.
func Add[Block any](block *Block, key Key, value string) {
	switch field := reflect.ValueOf(block).Elem().FieldByName(key.Name); {
	case key.IsList():
		field.Set(reflect.Append(field, reflect.ValueOf(value)))
	case key.Kind == Flag:
		field.SetBool(true)
	case key.Kind == Count:
		n, _ := strconv.Atoi(value)
		field.SetInt(int64(n))
	default:
		field.SetString(value)
	}
}

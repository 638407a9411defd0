package plan

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// ConfigFile is the path of the agent's configuration on a host that has the deb or rpm installed.
const ConfigFile = "/etc/ganglion/agent.hcl"

// Config holds the keys of ConfigFile that concern ganglion add.
type Config struct {
	Name        string
	DataDir     string
	HostBlocks  string // the value of allow_host_blocks; empty: not set
	JoinsItself bool
}

// ParseConfig parses the content of ConfigFile. It refuses a file that is not valid HCL in UTF-8, because no line can be
// appended to it.
func ParseConfig(src []byte) (Config, error) {
	if bytes.IndexByte(src, 0) >= 0 {
		return Config{}, fmt.Errorf("its %s is not in UTF-8; convert it", ConfigFile)
	}
	file, faults := hclsyntax.ParseConfig(textfile.Decode(src), ConfigFile, hcl.InitialPos)
	keys, more := file.Body.JustAttributes()
	if faults = append(faults, more...); faults.HasErrors() {
		return Config{}, fmt.Errorf("%s: %s; fix that file", faults[0].Subject, textfile.Escaped(faults[0].Summary))
	}

	text := func(key string) string {
		if keys[key] == nil {
			return ""
		}
		value, _ := keys[key].Expr.Value(nil)
		if value, err := convert.Convert(value, cty.String); err == nil && value.IsKnown() && !value.IsNull() {
			return value.AsString()
		}
		return "?" // the agent will report the invalid value
	}
	return Config{
		Name: text("name"), DataDir: cmp.Or(text("data_dir"), "/var/lib/ganglion"), HostBlocks: text("allow_host_blocks"),
		JoinsItself: text("init") == "true" || keys["seeds"] != nil,
	}, nil
}

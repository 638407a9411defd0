//go:build linux

package agentcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclparse"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"

	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// defaultConfig is the configuration file that the agent reads by default, if it exists.
const defaultConfig = "/etc/ganglion/agent.hcl"

// maxConfig bounds the size of a configuration file.
const maxConfig = 1 << 20

// readConfigFile reads the settings in a configuration file. A missing file counts as empty, unless mustExist is set.
func readConfigFile(path string, mustExist bool) (settingValues, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) && !mustExist {
		return settingValues{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	if info.IsDir() || info.Size() > maxConfig {
		return nil, fmt.Errorf("read configuration %s: want a file of at most %d bytes", path, maxConfig)
	}
	src, err := readlimit.File(path, maxConfig)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	return parseConfig(path, src)
}

// parseConfig reads a configuration file's text. Every fault is reported with its
// position.
func parseConfig(path string, src []byte) (settingValues, error) {
	src = textfile.Decode(src)
	file, diags := hclparse.NewParser().ParseHCL(src, path)
	if diags.HasErrors() {
		return nil, diagnosticsError(load.ExplainInvalidCharacter(src, diags))
	}
	attrs, diags := file.Body.JustAttributes()
	if diags.HasErrors() {
		return nil, diagnosticsError(diags)
	}

	out := settingValues{}
	var faults hcl.Diagnostics
	for name, attr := range attrs {
		s, ok := findSetting(name)
		if !ok {
			faults = append(faults, diagnosticAt(attr.NameRange, unknownKeyText(name)))
			continue
		}
		raw, diags := attr.Expr.Value(nil)
		if diags.HasErrors() {
			faults = append(faults, diags...)
			continue
		}
		v, err := s.fromCty(raw)
		if err != nil {
			faults = append(faults, diagnosticAt(attr.Expr.Range(), name+": "+err.Error()))
			continue
		}
		v.origin = fmt.Sprintf("%s:%d:%d", path, attr.NameRange.Start.Line, attr.NameRange.Start.Column)
		out[name] = v
	}

	if len(faults) > 0 {
		return nil, diagnosticsError(faults)
	}
	return out, nil
}

func unknownKeyText(name string) string {
	var keys []string
	for _, s := range knownSettings {
		keys = append(keys, s.key)
	}
	if near := syntax.Nearest(name, keys); near != "" {
		return fmt.Sprintf("unknown key %q; did you mean %s?", name, near)
	}
	return fmt.Sprintf("unknown key %q; known are %s", name, strings.Join(keys, ", "))
}

func diagnosticAt(r hcl.Range, why string) *hcl.Diagnostic {
	return &hcl.Diagnostic{Severity: hcl.DiagError, Summary: why, Subject: &r}
}

// diagnosticsError joins HCL diagnostics into one error, with a line for each, sorted by position.
func diagnosticsError(diags hcl.Diagnostics) error {
	var errs configFaults
	for _, d := range diags {
		line := strings.TrimSuffix(d.Summary, ".")
		if d.Detail != "" {
			line += ": " + strings.Join(strings.Fields(d.Detail), " ")
		}
		r := hcl.Range{}
		if d.Subject != nil {
			r = *d.Subject
		}
		errs = append(errs, configFault{r.Start.Line, r.Start.Column, fmt.Sprintf("%s:%d:%d: %s", r.Filename, r.Start.Line, r.Start.Column, line)})
	}
	return errs.sorted()
}

// parseHCL parses a list or a map that a flag or an environment variable gives in HCL syntax.
func (s setting) parseHCL(text, origin string) (settingValue, error) {
	e, diags := hclsyntax.ParseExpression([]byte(text), origin, hcl.InitialPos)
	if !diags.HasErrors() {
		if raw, diags := e.Value(nil); !diags.HasErrors() {
			if v, err := s.fromCty(raw); err == nil {
				v.origin = origin
				return v, nil
			}
		}
	}
	// Keep the value out of the error message. It may contain a password, for example in a NATS URL.
	return settingValue{}, fmt.Errorf("%s: want %s or the form of the file with its strings in quotes",
		origin, map[settingKind]string{kindList: "a,b,…", kindMap: "key=value,…"}[s.kind])
}

// fromCty converts an HCL value to the setting's type. A list or a map may also be a string in the syntax of flags.
func (s setting) fromCty(raw cty.Value) (settingValue, error) {
	want := map[settingKind]cty.Type{kindText: cty.String, kindBool: cty.Bool, kindList: cty.List(cty.String), kindMap: cty.Map(cty.String)}[s.kind]
	if raw.IsNull() {
		return settingValue{}, errors.New("want a value, not null")
	}
	if raw.Type() == cty.String && s.kind != kindText {
		v, err := s.parseValue(raw.AsString(), "value")
		return v, err
	}

	got, err := convert.Convert(raw, want)
	if err != nil || !got.IsWhollyKnown() {
		return settingValue{}, fmt.Errorf("want %s",
			map[settingKind]string{kindText: "a string", kindBool: "true or false", kindList: "a list of strings", kindMap: "a map such as { zone = \"a\" }"}[s.kind])
	}

	var v settingValue
	switch s.kind {
	case kindText:
		v.text = got.AsString()
	case kindBool:
		v.on = got.True()
	case kindList:
		for it := got.ElementIterator(); it.Next(); {
			_, e := it.Element()
			if e.IsNull() {
				return settingValue{}, errors.New("want a list of strings, none of them null")
			}
			v.list = append(v.list, e.AsString())
		}
	case kindMap:
		v.pairs = map[string]string{}
		for it := got.ElementIterator(); it.Next(); {
			k, e := it.Element()
			if e.IsNull() {
				return settingValue{}, fmt.Errorf("%s: want a string, not null", k.AsString())
			}
			v.pairs[k.AsString()] = e.AsString()
		}
	}
	return v, nil
}

package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/linediff"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// fileChange returns a heading and a diff for a changed field that holds a file's content, or the source of a file or
// volume. ok is false for any other field.
func fileChange(app string, f intent.FieldChange, packages []topology.PackageChange) (heading string, p topology.PackageChange, ok bool) {
	if key, isFile := strings.CutPrefix(f.Path, "files."); isFile {
		if key, ok := strings.CutSuffix(key, ".content"); ok {
			if f.From == (hiddenValue{}) || f.To == (hiddenValue{}) {
				return "file " + key, topology.PackageChange{Files: []topology.FileChange{{Path: ".", Note: "content hidden"}}}, true
			}
			lines := linediff.Lines(contentText(f.From), contentText(f.To))
			return "file " + key, topology.PackageChange{Files: []topology.FileChange{{Path: ".", Lines: lines}}}, true
		}
	}
	kind, key, _ := strings.Cut(strings.TrimSuffix(f.Path, ".source"), "s.")
	if kind == "file" && strings.HasSuffix(f.Path, ".source") && f.To == nil {
		return "file " + key, topology.PackageChange{Files: []topology.FileChange{{Path: ".", Note: "source removed"}}}, true
	}
	if i := slices.IndexFunc(packages, func(p topology.PackageChange) bool { return p.App == app && p.Field == f.Path }); i >= 0 {
		return kind + " " + key, packages[i], true
	}
	return "", p, false
}

// annotateIgnoredDeletions annotates a diff where a file deletion may have no effect. With keep_first, a volume retains its
// initial files even if they are deleted from the local directory that seeded it. The diffs are modified in place and
// returned.
func annotateIgnoredDeletions(intents intent.Intents, diffs []topology.PackageChange) []topology.PackageChange {
	for _, p := range diffs {
		name := strings.TrimSuffix(strings.TrimPrefix(p.Field, "volumes."), ".source")
		keeps := slices.ContainsFunc(intents.Apps, func(a intent.App) bool { return a.Name == p.App && a.Volumes[name].KeepFirst })
		for i, f := range p.Files {
			if keeps && f.Op == intent.OpRemove {
				p.Files[i].Note = "stays in the volume, unless a later apply had added it"
			}
		}
	}
	return diffs
}

// contentText returns the content of a declared file as it is written in HCL.
func contentText(v any) string {
	text, _ := v.(string)
	return strings.ReplaceAll(text, syntax.LiteralOpen, "$${")
}

// printFileChange prints the heading and the differences of one changed file or source.
func printFileChange(c *cli, heading string, p topology.PackageChange) {
	if len(p.Files) != 1 || p.Files[0].Path != "." {
		fmt.Fprintf(c.out, "    %s\n", textfile.Escaped(heading))
		printFileDiffs(c, p)
		return
	}
	fmt.Fprintf(c.out, "    %s%s\n", textfile.Escaped(heading), noteSuffix(p.Files[0].Note))
	printDiffLines(c, "      ", p.Files[0].Lines)
}

func noteSuffix(note string) string {
	if note == "" {
		return ""
	}
	return " (" + textfile.Escaped(note) + ")"
}

func printDiffLines(c *cli, indent string, lines []string) {
	for _, line := range lines {
		line = textfile.Escaped(strings.ReplaceAll(line, "\t", "    "))
		if strings.HasPrefix(line, "+") {
			line = c.colour(c.outIsTerminal, green, line)
		} else if strings.HasPrefix(line, "-") {
			line = c.colour(c.outIsTerminal, red, line)
		}
		fmt.Fprintln(c.out, indent+line)
	}
}

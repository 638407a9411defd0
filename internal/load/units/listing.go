package units

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

const unitTypes = `(?:service|timer|socket|path|mount|automount|swap|target|slice|scope|device)`

var (
	// fileHeading matches the comment that systemctl cat prints above each file. Newer versions add the target of a link, or say
	// that the file is a mask.
	fileHeading = lazyregexp.New(`^# (/\S+\.` + unitTypes + `|/\S+[./]` + unitTypes + `\.d/[^/]+?\.conf)(?: -> /.*| is a mask\.)?[ \t]*$`)
	// looseHeading matches each comment that could be the heading of a unit.
	looseHeading = lazyregexp.New(`^# /.*\.` + unitTypes + `(?: -> /.*)?[ \t]*$`)

	// missingUnit matches what systemctl cat prints in place of a unit.
	missingUnit = lazyregexp.New(`(?m)^(?:# Unit (\S+) (?:is masked|could not be loaded)|No files found for (\S+)|# (/\S+\.` + unitTypes + `) is a mask)\.$`)
	staleUnit   = lazyregexp.New(`(?m)^# Warning: (\S+) changed on disk`)
	// decoratedHeading matches a heading with a colour or a hyperlink.
	decoratedHeading = lazyregexp.New(`(?m)^(?:\x1b\[[0-9;:]*m)+# |^# .*\x1b\]8;`)
)

// listedFile is one file in the output of systemctl cat.
type listedFile struct{ path, text string }

// checkListingIsWhole refuses the output of systemctl cat if it does not show each unit as systemd runs it.
func checkListingIsWhole(text string) error {
	if decoratedHeading().MatchString(text) {
		return errors.New("the output of systemctl cat has colours or links; run it with SYSTEMD_COLORS=0 SYSTEMD_URLIFY=0")
	}
	if m := missingUnit().FindStringSubmatch(text); m != nil {
		return fmt.Errorf("systemctl cat shows no file of %s, which is masked, invalid or missing; leave it out", quote(cmp.Or(m[1], m[2], m[3])))
	}
	if m := staleUnit().FindStringSubmatch(text); m != nil {
		return fmt.Errorf("%s has changed on disk, so systemctl cat may miss a drop-in; run systemctl daemon-reload first", quote(m[1]))
	}
	return nil
}

// splitListing returns the files in the output of systemctl cat, or none for another text. That program prints an empty line
// before each heading but the first. A comment of a unit can look the same, so the error reports a line that may be either.
func splitListing(text string) (files []listedFile, _ error) {
	var body strings.Builder // of the last file
	var doubt error          // set while the comments since the last setting may have begun another unit
	afterEmptyLine, hasContent := true, false
	for line := range strings.SplitSeq(text, "\n") {
		m, bare := fileHeading().FindStringSubmatch(line), strings.Trim(line, whitespace)
		isRepeated := m != nil && len(files) > 0 && !hasContent && path.Base(m[1]) == path.Base(files[len(files)-1].path) // people copy the heading into their files
		switch {
		case m != nil && afterEmptyLine && !isRepeated:
			if len(files) > 0 {
				files[len(files)-1].text = body.String()
			}
			files, hasContent, doubt = append(files, listedFile{path: m[1]}), false, nil
			body.Reset()
			afterEmptyLine = false
			continue
		case bare == "":
		case len(files) == 0:
			return nil, nil
		case hasContent && looseHeading().MatchString(line):
			doubt = unclearHeadingError(line[2:])
		case isComment(line):
		case doubt != nil && bare[0] == '[' && bare != "[Install]":
			return nil, doubt
		case !hasContent && len(files) > 1 && bare[0] != '[':
			return nil, unclearHeadingError(files[len(files)-1].path)
		default:
			hasContent, doubt = true, nil
		}
		body.WriteString(line + "\n")
		afterEmptyLine = bare == ""
	}

	if len(files) > 0 {
		files[len(files)-1].text = body.String()
	}
	return files, nil
}

func unclearHeadingError(file string) error {
	return fmt.Errorf("the line # %s may begin a file, or be a comment; name the units instead: ganglion convert UNIT", quote(file))
}

// readListing returns the units that the files of a listing belong to.
func readListing(files []listedFile) (all []*unitFile, _ error) {
	for _, f := range files {
		switch {
		case isUnitName(f.path):
			all = append(all, &unitFile{name: path.Base(f.path), path: f.path})
		case path.Ext(f.path) != ".conf":
			return nil, otherTypeError(f.path)
		case len(all) == 0 || !strings.HasSuffix(path.Dir(f.path), path.Ext(all[len(all)-1].name)[1:]+".d"):
			return nil, fmt.Errorf("%s is a drop-in without its unit; give the whole output of systemctl cat", quote(f.path))
		}
		if len(all) > maxUnits {
			return nil, errTooManyUnits
		}

		u := all[len(all)-1]
		if instance := strings.TrimSuffix(path.Base(path.Dir(f.path)), ".d"); isUnitName(instance) && templateOf(instance) == u.name {
			u.name = instance // only the directory of a drop-in shows the instance
		}
		if err := u.addFile(path.Base(f.path), f.text); err != nil {
			return nil, err
		}
	}
	return all, nil
}

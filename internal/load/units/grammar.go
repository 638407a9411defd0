package units

import (
	"fmt"
	"iter"
	"strings"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// decodeLines returns the text of a file with LF line ends. systemd also ends a line at a lone CR.
func decodeLines(text []byte) string {
	return strings.ReplaceAll(string(textfile.Decode(text)), "\r", "\n")
}

func isComment(line string) bool { return hasAnyPrefix(strings.TrimLeft(line, whitespace), "#", ";") }

// logicalLines yields the lines of systemd.syntax(7) with the numbers at which they begin. It joins continued lines, and leaves
// out empty lines and comments, also those within a continued line.
func logicalLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		var joined strings.Builder
		number, first := 0, 0
		for line := range strings.SplitSeq(text+"\n", "\n") { // an empty line ends a continued one
			if number++; joined.Len() == 0 {
				first = number
			}
			if isComment(line) {
				continue
			}
			if backslashes := len(line) - len(strings.TrimRight(line, `\`)); backslashes%2 == 1 {
				joined.WriteString(line[:len(line)-1] + " ")
				continue
			}

			line = strings.Trim(joined.String()+line, whitespace)
			if joined.Reset(); line != "" && !yield(first, line) {
				return
			}
		}
	}
}

// addFile appends the settings of one file, whose text has LF line ends.
func (u *unitFile) addFile(file, text string) error {
	if strings.Contains(text, "\x00") {
		return fmt.Errorf("%s: it has a zero byte; save the file as UTF-8", quote(file))
	}

	section := ""
	for number, line := range logicalLines(text) {
		key, value, assigns := strings.Cut(line, "=")
		key, value = strings.TrimRight(key, whitespace), strings.TrimLeft(value, whitespace)
		switch {
		case !utf8.ValidString(line):
			return fmt.Errorf("%s: the line %s= is not UTF-8; save the file as UTF-8", quote(file), textfile.Escaped(clip.Quoted(key)))
		case line[0] == '[' && (len(line) == 2 || !strings.HasSuffix(line, "]")):
			return fmt.Errorf("%s: line %d is no header of a section; write it as [Service], alone on its line", quote(file), number)
		case line[0] == '[':
			section = clip.Quoted(line[1 : len(line)-1])
		case hasAnyPrefix(line, ".include ", ".include\t"):
			return fmt.Errorf("%s: line %d: only old versions of systemd read .include; put the lines of that file in its place", quote(file), number)
		case section == "" || !assigns || key == "":
			u.addRemark("line %d of %s is no setting; systemd ignores it too", number, file)
		default:
			if u.addSetting(setting{section, key, value}); section == "X-Container" || section == "X-Kube" || section == "X-Pod" {
				return quadletError(u.name)
			}
		}

		if len(u.settings)+len(u.remarks) > maxSettings {
			return fmt.Errorf("%s: it has more than %d settings; is it a unit file?", quote(u.name), maxSettings)
		}
	}
	return nil
}

package output

import (
	"strings"
	"testing"
)

func TestRunsOfNULBytesAreMarkedAsLostOutput(t *testing.T) {
	// 0 is a zero byte, | parts two chunks, and # is the line for a gap.
	for in, want := range map[string]string{
		"one\ntwo\n":         "one\ntwo\n",
		"one\n000two\n":      "one\n#two\n",
		"on|e0000two\n":      "one\n#two\n",
		"one|0000|0|0two\n":  "one\n#two\n",
		"0000a\n0000":        "#a\n#",
		"./a0./b|0./c00./d0": "./a0./b0./c00./d0",
	} {
		var gaps LostOutputFilter
		got := ""
		for data := range strings.SplitSeq(in, "|") {
			got += string(gaps.ReplaceNULsWithNotice(Chunk{Stream: "stdout", Data: []byte(strings.ReplaceAll(data, "0", "\x00"))}))
			gaps.ReplaceNULsWithNotice(Chunk{Stream: "stderr", Data: []byte("between")})
		}
		if got = strings.NewReplacer("\x00", "0", gapLine, "#").Replace(got); got != want {
			t.Errorf("%q gives %q; want %q", in, got, want)
		}
	}
}

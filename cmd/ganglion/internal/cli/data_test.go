package cli

import "testing"

func TestSizesRoundUpToTheNextUnit(t *testing.T) {
	for n, text := range map[int64]string{999: "999 B", 999_499: "999 kB", 999_500: "1 MB", 999_999_999: "1 GB"} {
		want(t, "the size", bytesText(n), text)
	}
}

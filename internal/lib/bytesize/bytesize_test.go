package bytesize

import "testing"

func TestSizesRoundUpToTheNextUnit(t *testing.T) {
	for n, want := range map[int64]string{
		0: "0 B", 999: "999 B", 1500: "1.5 kB", 9960: "10 kB", 999_499: "999 kB", 999_500: "1 MB", 2_000_000: "2 MB",
		120_400_000: "120 MB", 999_999_999: "1 GB", 3_200_000_000: "3.2 GB", 5e12: "5 TB", 5e15: "5000 TB",
	} {
		if got := Decimal(n); got != want {
			t.Errorf("Decimal(%d) = %s, want %s", n, got, want)
		}
	}
	for n, want := range map[int64]string{1023: "1023 B", 1536: "1.5 KiB", 1<<20 - 1: "1 MiB", 256 << 20: "256 MiB", 1000 << 20: "1000 MiB", 8 << 30: "8 GiB"} {
		if got := Binary(n); got != want {
			t.Errorf("Binary(%d) = %s, want %s", n, got, want)
		}
	}
}

// Package doubling computes the pauses of an exponential back-off. It reads no clock and adds no jitter, so pure packages
// can use it. Package sleep has the jitter.
package doubling

import "time"

// Next returns twice the last pause, clamped to the range [first, longest]. Pass 0 as last to get the first pause.
func Next(last, first, longest time.Duration) time.Duration {
	return min(max(Nth(1, last, longest), first), longest)
}

// Nth returns the first pause doubled n times, but at most longest. A negative n counts as 0. No n overflows.
func Nth(n int, first, longest time.Duration) time.Duration {
	if n = max(n, 0); first > longest>>n {
		return longest
	}
	return first << n
}

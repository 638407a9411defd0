package reflexes

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// RateLimit allows at most N actions in any window of length Per.
type RateLimit struct {
	N   int
	Per time.Duration
}

// ParseLimit parses a limit such as "3/10m".
func ParseLimit(s string) (RateLimit, error) {
	n, per, ok := strings.Cut(s, "/")
	l := RateLimit{}
	var err error
	if l.N, err = strconv.Atoi(n); err == nil && ok {
		l.Per, err = time.ParseDuration(per)
	}
	switch {
	case err != nil || !ok || l.N < 1 || l.Per <= 0:
		return RateLimit{}, fmt.Errorf("limit %.30q: want one such as 3/10m, three in ten minutes", s)
	case l.N > maxLimit:
		return RateLimit{}, fmt.Errorf("limit %.30q: allows %d actions; at most %d", s, l.N, maxLimit)
	}
	return l, nil
}

// String prints the limit as ParseLimit reads it.
func (l RateLimit) String() string {
	per := l.Per.String()
	if strings.HasSuffix(per, "m0s") {
		per = strings.TrimSuffix(per, "0s")
	}
	if strings.HasSuffix(per, "h0m") {
		per = strings.TrimSuffix(per, "0m")
	}
	return fmt.Sprintf("%d/%s", l.N, per)
}

// rateWindow is a sliding window for a Limit: the times of the last N actions, oldest first. A token bucket would allow
// twice N in a window.
type rateWindow struct {
	actionTimes []Uptime
}

// nextAllowedAt returns the earliest time at which an action is within the limit.
func (w *rateWindow) nextAllowedAt(l RateLimit) Uptime {
	if len(w.actionTimes) < l.N {
		return 0
	}
	return w.actionTimes[len(w.actionTimes)-l.N] + l.Per
}

// spend counts an action, even one beyond the limit.
func (w *rateWindow) spend(l RateLimit, now Uptime) {
	if cap(w.actionTimes) == 0 {
		w.actionTimes = make([]Uptime, 0, l.N)
	}
	if n := len(w.actionTimes) - l.N + 1; n > 0 {
		w.actionTimes = append(w.actionTimes[:0], w.actionTimes[n:]...)
	}
	w.actionTimes = append(w.actionTimes, now)
}

// refund refunds the action that was counted at the given time.
func (w *rateWindow) refund(spentAt Uptime) {
	if i := slices.Index(w.actionTimes, spentAt); i >= 0 {
		w.actionTimes = slices.Delete(w.actionTimes, i, i+1)
	}
}

// remaining returns how many more actions the limit allows at now.
func (w *rateWindow) remaining(l RateLimit, now Uptime) int {
	n := l.N
	for _, at := range w.actionTimes {
		if now-at < l.Per {
			n--
		}
	}
	return max(n, 0)
}

// restore loads the action times of an earlier run of the agent. They are on this boot's clock, and may be negative.
func (w *rateWindow) restore(actionTimes []Uptime, l RateLimit, now Uptime) {
	w.actionTimes = w.actionTimes[:0]
	for _, t := range slices.Sorted(slices.Values(actionTimes)) {
		if t > now-l.Per {
			w.spend(l, min(t, now))
		}
	}
}

// nextExpiry returns when the oldest action that counts at now leaves the window, or never.
func (w *rateWindow) nextExpiry(l RateLimit, now Uptime) Uptime {
	for _, t := range w.actionTimes {
		if t > now-l.Per {
			return t + l.Per
		}
	}
	return never
}

// fillToLimit uses up the limit.
func (w *rateWindow) fillToLimit(l RateLimit, now Uptime) {
	for range l.N {
		w.spend(l, now)
	}
}

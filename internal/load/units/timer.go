package units

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// convertTimer returns the schedule of the service's timer. That is its first calendar, or else its first interval.
func (s *service) convertTimer() (schedule string, _ error) {
	settings := s.timer.effective()
	chosen := slices.IndexFunc(settings, func(st setting) bool { return st.key == "OnCalendar" })
	if chosen < 0 {
		chosen = slices.IndexFunc(settings, func(st setting) bool { return strings.HasPrefix(st.key, "OnUnit") })
	}
	if chosen < 0 {
		return "", errors.New("its timer has neither OnCalendar= nor OnUnitActiveSec=; convert the service alone, for a job that runs once")
	}

	for i, st := range settings {
		switch {
		case i == chosen, st.key == "Unit", st.key == "AccuracySec", st.key == "Persistent":
		case needlessKeys[st.key], st.key == "Description", st.key == "After", st.key == "Before":
		case st.section == "Unit":
			s.note(st, "this line of its timer is left out; if it must hold for each run, put it into the service, and convert again")
		case strings.HasPrefix(st.key, "On"):
			s.note(st, "a job has one schedule; declare a job for each")
		default:
			s.note(st, "a job runs exactly when its schedule says; move it there")
		}
	}

	st := settings[chosen]
	if st.key == "OnCalendar" {
		s.convertPersistence(st)
		return s.convertCalendar(st)
	}
	span, ok := parseSpan(st.value)
	if !ok || span.Std()%time.Second != 0 {
		return "", fmt.Errorf("%s=%s: write whole seconds, up to 30 days", st.key, st.value)
	}
	s.note(st, "the interval counts from fixed times, and not from the last run")
	return "@every " + span.Std().String(), nil
}

// timerAccuracy is the default of AccuracySec=: how late systemd may start a run. It outlasts the election of a leader.
const timerAccuracy = intent.Minute

// convertPersistence decides whether a missed run is made up. Persistent= applies only to a calendar.
func (s *service) convertPersistence(calendar setting) {
	persistent := s.timer.last("Timer", "Persistent")
	if !isTrue(persistent) {
		s.app.MaxDelay = timerAccuracy
		return
	}
	s.app.MaxDelay = intent.MaxSpan
	if cron, _, err := calendarToCron(calendar.value); err == nil && !slices.Equal(strings.Fields(cron)[2:4], []string{"*", "*"}) {
		s.note(setting{"Timer", "Persistent", persistent}, "a missed run is made up only within 30 days")
	}
}

func (s *service) convertCalendar(st setting) (string, error) {
	cron, zone, err := calendarToCron(st.value)
	if err != nil {
		return "", fmt.Errorf("OnCalendar=%s: %w; write a time that cron can say", st.value, err)
	}
	if zone == "" && s.app.Place.Host != "" {
		zone = s.machine.TimeZone
	}

	switch zone {
	case "":
		s.note(st, "the schedule is in UTC; for local time, write CRON_TZ=Europe/Berlin before it")
	case "UTC", "Etc/UTC":
	default:
		cron = "CRON_TZ=" + zone + " " + cron
	}
	return cron, nil
}

var (
	calendarWords = map[string]string{
		"minutely": "*:*", "hourly": "*:00", "daily": "00:00", "weekly": "Mon 00:00", "monthly": "*-*-01", "quarterly": "*-01,04,07,10-01",
		"semiannually": "*-01,07-01", "yearly": "*-01-01", "annually": "*-01-01",
	}
	weekday  = lazyregexp.New(`(?i)(mon|tue|wed|thu|fri|sat|sun)(?:day|sday|nesday|rsday|urday)?`)
	weekdays = lazyregexp.New(`^[A-Z]{3}(?:[,-][A-Z]{3})*$`)
	// calendarPart matches a value, a range or all values, each with an optional step.
	calendarPart = lazyregexp.New(`^(?:\*|([0-9]{1,2})(?:\.\.([0-9]{1,2}))?)(?:/([0-9]{1,2}))?$`)
)

// calendarToCron converts a calendar event of systemd.time(7). zone is the time zone that the event names, if any.
func calendarToCron(event string) (cron, zone string, _ error) {
	words := strings.Fields(event)
	if len(words) > 0 && calendarWords[strings.ToLower(words[0])] != "" {
		words = append(strings.Fields(calendarWords[strings.ToLower(words[0])]), words[1:]...)
	}

	days, date, clock := "*", []string{"*", "*", "*"}, []string{"0", "0", "0"}
	for i, word := range words {
		short := strings.ToUpper(strings.ReplaceAll(weekday().ReplaceAllString(strings.TrimSuffix(word, ","), "$1"), "..", "-"))
		switch first := word[0]; {
		case i == 0 && weekday().MatchString(word) && weekdays().MatchString(short):
			days = short
		case first != '*' && (first < '0' || first > '9'):
			if zone = word; i == 0 || i < len(words)-1 {
				return "", "", errors.New("it is no calendar event")
			}
		case strings.Contains(word, ":"):
			clock = append(strings.Split(word, ":"), "0")
		default:
			date = append([]string{"*"}, strings.Split(word, "-")...)
			date = date[max(0, len(date)-3):]
		}
	}

	switch {
	case len(date) < 3 || len(clock) > 4:
		return "", "", errors.New("it is no calendar event")
	case date[0] != "*":
		return "", "", errors.New("a schedule has no year")
	case strings.Trim(clock[2], "0") != "":
		return "", "", errors.New("a schedule has no seconds")
	}

	fields := []string{clock[1], clock[0], date[2], date[1]}
	for i, highest := range []int{59, 23, 31, 12} {
		var err error
		if fields[i], err = calendarFieldToCron(fields[i], highest); err != nil {
			return "", "", err
		}
	}
	if days != "*" && fields[2] != "*" {
		days = "&" + days // systemd needs both day fields to match
	}
	return strings.Join(append(fields, days), " "), zone, nil
}

func calendarFieldToCron(field string, highest int) (string, error) {
	var parts []string
	for part := range strings.SplitSeq(field, ",") {
		m := calendarPart().FindStringSubmatch(part)
		if m == nil {
			return "", fmt.Errorf("a schedule has no form for %s", quote(part))
		}

		from, to, step := withoutZeros(m[1]), withoutZeros(m[2]), withoutZeros(m[3])
		if from != "" && to == "" && step != "" {
			to = strconv.Itoa(highest)
		}
		switch {
		case from == "":
			from = "*"
		case to != "":
			from += "-" + to
		}
		parts = append(parts, strings.TrimSuffix(from+"/"+step, "/"))
	}
	return strings.Join(parts, ","), nil
}

// withoutZeros removes the leading zeros of a number.
func withoutZeros(digits string) string {
	if n, err := strconv.Atoi(digits); err == nil {
		return strconv.Itoa(n)
	}
	return digits
}

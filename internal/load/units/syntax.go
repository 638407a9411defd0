package units

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/unit"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

const whitespace = " \t\n\r"

// splitWords splits a value at whitespace, as systemd.syntax(7) says. Quotes keep a word together. With cEscapes, a backslash
// begins an escape of C. Otherwise it only protects the next character.
func splitWords(text string, cEscapes bool) (words []string, _ error) {
	var word strings.Builder
	var open byte // the quote that is open
	inWord := false
	for text != "" {
		c := text[0]
		switch {
		case c == '\\' && len(text) > 1:
			var char string
			char, text = unescape(text, cEscapes)
			word.WriteString(char)
			inWord = true
			continue
		case open == 0 && (c == '"' || c == '\''):
			open, inWord = c, true
		case open != 0 && c == open:
			open = 0
		case open == 0 && strings.IndexByte(whitespace, c) >= 0:
			if inWord {
				words, inWord = append(words, word.String()), false
				word.Reset()
			}
		default:
			word.WriteByte(c)
			inWord = true
		}
		text = text[1:]
	}

	if inWord {
		words = append(words, word.String())
	}
	if open != 0 {
		return words, errors.New("a quote is not closed")
	}
	return words, nil
}

// unescape returns the character for the backslash sequence that text begins with, and the rest. An unknown escape of C stays.
func unescape(text string, cEscapes bool) (char, rest string) {
	switch {
	case !cEscapes, text[1] == '"', text[1] == '\'':
		return text[1:2], text[2:]
	case text[1] == 's':
		return " ", text[2:]
	}
	r, multibyte, rest, err := strconv.UnquoteChar(text, 0)
	switch {
	case err != nil || r == 0:
		return text[:2], text[2:]
	case multibyte:
		return string(r), rest
	}
	return string([]byte{byte(r)}), rest
}

// variable is an assignment of the environment.
type variable struct{ name, value string }

var variableName = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]*$`)

// parseEnvFile reads an environment file as systemd.exec(5) says. Like systemd, it skips the lines that assign no valid name.
func parseEnvFile(text string) (list []variable) {
	for text != "" {
		text = strings.TrimLeft(text, whitespace)
		line, rest, _ := strings.Cut(text, "\n")
		name, _, assigns := strings.Cut(line, "=")
		if !assigns || line[0] == '#' || line[0] == ';' {
			text = rest
			continue
		}

		var value string
		value, text = parseEnvValue(text[len(name)+1:])
		if name = strings.TrimRight(name, whitespace); variableName().MatchString(name) {
			list = append(list, variable{name, value})
		}
	}
	return list
}

// parseEnvValue returns the value that text begins with, and the lines after it. Quotes count only before the first bare
// character, and may span lines.
func parseEnvValue(text string) (value, rest string) {
	var out []byte
	for text = strings.TrimLeft(text, " \t"); text != "" && (text[0] == '"' || text[0] == '\''); text = strings.TrimLeft(text, " \t") {
		open := text[0]
		for text = text[1:]; text != "" && text[0] != open; text = text[1:] {
			if open == '"' && text[0] == '\\' && len(text) > 1 && strings.IndexByte("\"\\`$\n", text[1]) >= 0 {
				if text = text[1:]; text[0] == '\n' {
					continue
				}
			}
			out = append(out, text[0])
		}
		text = strings.TrimPrefix(text, string(open))
	}

	end := len(out) // without the whitespace at the end of the line
	for ; text != "" && text[0] != '\n'; text = text[1:] {
		escaped := text[0] == '\\' && len(text) > 1
		if escaped {
			if text = text[1:]; text[0] == '\n' {
				continue
			}
		}
		if out = append(out, text[0]); escaped || strings.IndexByte(whitespace, text[0]) < 0 {
			end = len(out)
		}
	}
	return string(out[:end]), text
}

// expandSpecifiers replaces the specifiers of systemd.unit(5) that have a fixed value in a system unit. host is empty if the
// hostname of the unit's host is unknown.
func expandSpecifiers(text, unitName, host string) (string, error) {
	stem := strings.TrimSuffix(unitName, path.Ext(unitName))
	prefix, instance, _ := strings.Cut(stem, "@")
	final := prefix[strings.LastIndex(prefix, "-")+1:]
	values := map[byte]string{
		'%': "%", 'n': unitName, 'N': stem, 'p': prefix, 'P': unit.UnitNameUnescape(prefix), 'i': instance, 'I': unit.UnitNameUnescape(instance),
		'j': final, 'J': unit.UnitNameUnescape(final), 'f': unit.UnitNamePathUnescape(cmp.Or(instance, prefix)),
		't': "/run", 'S': "/var/lib", 'C': "/var/cache", 'L': "/var/log", 'E': "/etc", 'D': "/usr/share", 'T': "/tmp", 'V': "/var/tmp",
		'u': "root", 'g': "root", 'U': "0", 'G': "0", 'h': "/root",
	}
	if host != "" {
		values['H'] = host
		values['l'], _, _ = strings.Cut(host, ".")
	}

	var out strings.Builder
	for {
		before, rest, found := strings.Cut(text, "%")
		if out.WriteString(before); !found || rest == "" {
			return out.String() + text[len(before):], nil
		}
		value, known := values[rest[0]]
		switch {
		case known:
		case isAlphanumeric(rest[0]):
			return "", fmt.Errorf("the specifier %%%c has no known value here; write its value, or %%%% for a percent sign", rest[0])
		default:
			value = "%" + rest[:1]
		}
		if out.WriteString(value); out.Len() > intent.MaxSpec {
			return "", errTooLarge
		}
		text = rest[1:]
	}
}

var errTooLarge = errors.New("its values are too large; shorten them")

func isAlphanumeric(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
}

func isTrue(value string) bool {
	return slices.Contains([]string{"1", "yes", "y", "true", "t", "on"}, strings.ToLower(value))
}

func isFalse(value string) bool {
	return slices.Contains([]string{"0", "no", "n", "false", "f", "off"}, strings.ToLower(value))
}

var (
	spanPart  = lazyregexp.New(`^\s*\+?([0-9]{1,18}(?:\.[0-9]+)?|\.[0-9]+)\s*(\pL*)`)
	spanUnits = map[string]time.Duration{
		"us": time.Microsecond, "usec": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond,
		"ms": time.Millisecond, "msec": time.Millisecond, "": time.Second, "s": time.Second, "sec": time.Second, "second": time.Second, "seconds": time.Second,
		"m": time.Minute, "min": time.Minute, "minute": time.Minute, "minutes": time.Minute, "h": time.Hour, "hr": time.Hour, "hour": time.Hour, "hours": time.Hour,
		"d": 24 * time.Hour, "day": 24 * time.Hour, "days": 24 * time.Hour, "w": 7 * 24 * time.Hour, "week": 7 * 24 * time.Hour, "weeks": 7 * 24 * time.Hour,
	}
)

// parseSpan reads a time span of systemd.time(7), such as "1min 30s". ok is false unless it is positive, and fits an app.
func parseSpan(text string) (span intent.Duration, ok bool) {
	var total float64
	for text != "" {
		m := spanPart().FindStringSubmatch(text)
		if m == nil || spanUnits[m[2]] == 0 {
			return 0, false
		}
		n, _ := strconv.ParseFloat(m[1], 64) // the pattern has checked it
		total, text = total+n*float64(spanUnits[m[2]]), text[len(m[0]):]
	}
	if total <= 0 || total > float64(intent.MaxSpan) {
		return 0, false
	}
	return intent.Duration(total), true
}

var sizeForm = lazyregexp.New(`^([0-9]{1,12}(?:\.[0-9]+)?)\s*([KMGT]?)B?$`)

// parseSize reads a number of bytes with an optional suffix to the base 1024.
func parseSize(text string) (size intent.Bytes, ok bool) {
	m := sizeForm().FindStringSubmatch(text)
	if m == nil {
		return 0, false
	}
	n, _ := strconv.ParseFloat(m[1], 64) // the pattern has checked it
	if m[2] != "" {
		n *= float64(int64(1) << (10 * (1 + strings.Index("KMGT", m[2]))))
	}
	if n > 1<<50 {
		return 0, false
	}
	return intent.Bytes(n), true
}

package intent

import (
	"encoding/json"
	"strings"
)

// rejectZerosWithDefaults refuses explicit zeros in the JSON data that would silently become defaults, because the structs cannot
// distinguish them from omitted fields. The second argument holds the same data, decoded.
func rejectZerosWithDefaults(data []byte, decoded Intents) error {
	var written, filled any
	if err := json.Unmarshal(data, &written); err != nil {
		return err
	}
	if text, err := json.Marshal(decoded.Normalize()); err == nil {
		_ = json.Unmarshal(text, &filled) // the output of Marshal is valid JSON
	}
	var s problemCollector
	s.rootFieldPath().rejectExplicitZeros("", written, filled)
	return asError(s.problems)
}

// rejectExplicitZeros walks a JSON value as written, and the same value with its defaults filled in. It records a
// problem for each written zero that a default would replace. key is the JSON name of the value.
func (f field) rejectExplicitZeros(key string, written, withDefaults any) {
	switch written := written.(type) {
	case map[string]any:
		if key == "env" || key == "args" || key == "sysctls" {
			return // these hold free-form user values, which have no defaults
		}
		fields, _ := withDefaults.(map[string]any)
		for _, name := range sortedKeys(written) {
			lower := strings.ToLower(name) // encoding/json matches field names regardless of case
			f.key(name).rejectExplicitZeros(lower, written[name], fields[lower])
		}
	case []any:
		items, _ := withDefaults.([]any)
		for i := range min(len(written), len(items)) {
			f.item(i).rejectExplicitZeros("", written[i], items[i])
		}
	default:
		_, isNumber := written.(float64)
		switch {
		case key == "schedule" && (written == nil || written == ""):
			f.fail("is empty; write when the job runs, as in \"0 3 * * *\", or leave it out")
		case !isZero(written):
		case isNumber && key == "limit":
			f.fail("zero means the default, %v; for a job that is never tried again write \"never\": true", withDefaults)
		case isNumber && withDefaults != nil && !isZero(withDefaults):
			f.fail("zero means the default, %v; write at least 1, or leave it out", withDefaults)
		case withDefaults != nil && !isZero(withDefaults), key == "delay", key == "after_timeout", key == "max_delay":
			// Normalize does not fill in the defaults of these keys
			f.fail("zero means the default; write 1ms for the shortest, or leave it out")
		}
	}
}

// isZero reports whether a JSON value is the number 0 or a duration of 0.
func isZero(v any) bool {
	if text, ok := v.(string); ok {
		var d Duration
		return d.UnmarshalText([]byte(text)) == nil && d == 0
	}
	return v == 0.0
}

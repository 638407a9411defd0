package eventlog

import (
	"math"
	"strconv"

	"github.com/ganglion-mesh/ganglion/events"
)

const timeLayout = "2006-01-02T15:04:05.000000000Z07:00"

// appendJSON appends the event's JSON to b. It avoids encoding/json because it runs between a copy's exit and its restart,
// where latency matters. Every string has been validated to need no escaping, and Data is already JSON.
func appendJSON(e *events.Event, b []byte) []byte {
	b = append(b, `{"specversion":"`+events.SpecVersion+`","id":"`...)
	b = append(b, e.ID...)
	b = append(b, `","source":"`...)
	b = append(b, e.Source...)
	b = append(b, `","type":"`...)
	b = append(b, e.Type...)
	b = append(b, `","subject":"`...)
	b = append(b, e.Subject...)
	b = append(b, `","time":"`...)
	b = e.Time.AppendFormat(b, timeLayout)
	b = append(b, `","datacontenttype":"application/json","causeid":"`...)
	b = append(b, e.CauseID...)
	b = append(b, '"')

	b = appendCounterAttribute(b, "revision", e.Revision)
	b = appendCounterAttribute(b, "seq", e.Seq)
	if e.Dropped > 0 {
		b = append(b, `,"dropped":`...)
		b = strconv.AppendUint(b, min(e.Dropped, math.MaxInt32), 10)
	}
	if e.Chain != "" {
		b = append(b, `,"chain":"`...)
		b = append(b, e.Chain...)
		b = append(b, '"')
	}

	b = append(b, `,"data":`...)
	b = append(b, e.Data...)
	return append(b, '}')
}

// appendCounterAttribute appends the revision or seq attribute to an event's JSON: always as a string, and also as a number if it
// fits in an int32.
func appendCounterAttribute(b []byte, name string, v uint64) []byte {
	if v <= math.MaxInt32 {
		b = append(b, `,"`+name+`":`...)
		b = strconv.AppendUint(b, v, 10)
	}
	b = append(b, `,"full`+name+`":"`...)
	return append(strconv.AppendUint(b, v, 10), '"')
}

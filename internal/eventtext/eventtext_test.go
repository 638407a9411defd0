package eventtext

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
)

func TestEveryEventHasAPhraseOfItsOwnFields(t *testing.T) {
	for _, kind := range events.Catalogue() {
		data := map[string]string{}
		for field := range reflect.TypeOf(kind.New()).Elem().Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			data[name] = "x"
		}
		e := events.Event{Source: "/hosts/h1", Type: events.TypePrefix + kind.Type, Subject: "area/name"}
		e.Data, _ = json.Marshal(data)
		if text := Of(e).Sentence; phrases[kind.Type] == "" || strings.Contains(text, "?") {
			t.Errorf("%s: %s", kind.Type, text)
		}
	}
}

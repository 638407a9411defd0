package webhook

import (
	"maps"
	"strings"
	"testing"
)

func TestHeadersAreParsedFromASecretValue(t *testing.T) {
	m := Message{Header: map[string]string{"Title": "down"}}
	err := m.AddHeaders("\ufeffauthorization:  Bearer a:b \r\n\r\ncontent-type: text/csv\n")
	if err != nil || m.Type != "text/csv" || !maps.Equal(m.Header, map[string]string{"Title": "down", "Authorization": "Bearer a:b"}) {
		t.Errorf("the message is %+v: %v", m, err)
	}
	if err := m.AddHeaders("Bearer hunter2"); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("a line without a name: %v", err)
	}
}

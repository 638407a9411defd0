package mesh

import (
	"net/url"
	"testing"
)

func TestAssignmentsVersionsOrderByRestoreCountThenIndex(t *testing.T) {
	for _, c := range []struct {
		a, b   AssignmentsVersion
		before bool
	}{
		{AssignmentsVersion{1, 500}, AssignmentsVersion{2, 5}, true}, {AssignmentsVersion{2, 5}, AssignmentsVersion{1, 500}, false},
		{AssignmentsVersion{1, 5}, AssignmentsVersion{1, 6}, true}, {AssignmentsVersion{1, 5}, AssignmentsVersion{1, 5}, false},
	} {
		if got := c.a.before(c.b); got != c.before {
			t.Errorf("%+v before %+v: %t", c.a, c.b, got)
		}
	}
	if m, err := ParseAssignmentsVersion(url.Values{"era": {"3"}, "index": {"7"}}); err != nil || m != (AssignmentsVersion{3, 7}) {
		t.Errorf("%+v, %v", m, err)
	}
	for _, bad := range []url.Values{{}, {"era": {"1"}}, {"era": {"x"}, "index": {"7"}}, {"era": {"1"}, "index": {"-7"}}} {
		if m, err := ParseAssignmentsVersion(bad); err == nil {
			t.Errorf("%v was read as %+v", bad, m)
		}
	}
}

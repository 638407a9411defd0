package program

import (
	"strings"
	"testing"
)

func TestPerAppUserNamesAreValidAndDistinct(t *testing.T) {
	long := strings.Repeat("a", 63)
	for _, app := range []string{"web", long, "0day"} {
		name := PrivateUser(app)
		if len(name) > maxUserName || name[0] != 'g' {
			t.Errorf("user of %s: %q", app, name)
		}
	}
	if PrivateUser(long) == PrivateUser(long[:62]+"b") {
		t.Error("two apps share a user")
	}
}

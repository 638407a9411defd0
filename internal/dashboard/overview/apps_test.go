package overview

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestAppsOfAProjectStayTogether(t *testing.T) {
	apps := []App{
		{Name: "blog-web", Project: "blog", Level: troubles.Well}, {Name: "db", Project: "shop", Level: troubles.Well},
		{Name: "mail", Level: troubles.Well}, {Name: "web", Project: "shop", Level: troubles.Critical},
	}
	sortApps(apps)
	var got []string
	for _, a := range apps {
		got = append(got, a.Name)
	}
	if want := "web db mail blog-web"; strings.Join(got, " ") != want {
		t.Errorf("the order is %v, want %s", got, want)
	}
}

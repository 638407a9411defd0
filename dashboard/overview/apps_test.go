package overview

import (
	"strings"
	"testing"
)

func TestAppsOfAProjectStayTogether(t *testing.T) {
	apps := []App{
		{Name: "blog-web", Project: "blog", Level: Well}, {Name: "db", Project: "shop", Level: Well},
		{Name: "mail", Level: Well}, {Name: "web", Project: "shop", Level: Critical},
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

package compose

import (
	"fmt"
	"strings"
	"testing"
)

func TestDifferencesFromDocker(t *testing.T) {
	const src = `name: shop
services:
  db: {image: db, restart: always, domainname: example.com}
  cache: {image: cache, restart: always, tty: false}
  script: {image: sh, restart: "no"}
  shell: {image: sh, tty: true, stdin_open: true, environment: {URL: "postgres://shop-db-1:5432"}}
`
	first := must(t, src, Options{Direct: true, SecretSets: map[string]string{}, AllMounts: true})
	again := must(t, src, Options{Direct: true, SecretSets: map[string]string{}, Apps: deployed("shop", first)})
	for text, always := range map[string]bool{
		"shop-shell: tty is left out": true, "shop-db: domainname is left out": true,
		"resolves only if the Compose file uses it": false, "start again if they fail: shell. ": false,
	} {
		if notes := fmt.Sprint(first.Notes); strings.Count(notes, text) != 1 || strings.Contains(fmt.Sprint(again.Notes), text) != always {
			t.Errorf("%q: first %s, then %s", text, notes, again.Notes)
		}
	}
	if applied := must(t, src, Options{Direct: true, SecretSets: map[string]string{}}); strings.Contains(fmt.Sprint(applied.Notes), "resolves only if") {
		t.Errorf("an apply prints a remark that asks for no action: %s", applied.Notes)
	}
	db, cache := first.Intents.Apps[0], first.Intents.Apps[1]
	if got := fmt.Sprint(db.Networks["default"].Aliases, cache.Networks); got != "[shop-db-1] map[]" {
		t.Errorf("names: %s", got)
	}
	version := db.Version()
	if db.Networks = nil; db.Version() != version {
		t.Error("the name would restart an app that an earlier release has deployed")
	}
}

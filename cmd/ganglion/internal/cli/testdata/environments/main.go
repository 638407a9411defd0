// Command environments declares a project in the Go form, for the tests of apply -p.
package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() {
	intent.Main(func(m *intent.Mesh) {
		db := m.App(intent.App{Name: "db", Run: intent.Run{Command: []string{"sleep"}}, Ports: map[string]intent.Port{"pg": {}}})
		m.App(intent.App{
			Name: "web", After: []string{db.Name()}, Secrets: map[string]intent.Secret{"key": {}, "/smtp": {}},
			Run: intent.Run{Command: []string{"sleep"}, Env: map[string]string{
				"DB": intent.SecretValue("key") + "@" + db.Addr("pg"), "PROD": intent.AppRef("prod/db").Addr("pg"),
			}},
		})
	})
}

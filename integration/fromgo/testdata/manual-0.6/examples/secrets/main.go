// An app with two secrets. Before the first apply:
//
//	ganglion secret generate db-password
//	ganglion secret set tls-key < key.pem
package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() {
	intent.Main(func(m *intent.Mesh) {
		m.App(intent.App{
			Name:  "shop",
			Count: new(3),
			Secrets: map[string]intent.Secret{
				"db-password": {Env: "PGPASSWORD"},               // a new value restarts the copies one by one
				"tls-key":     {OnChange: intent.OnChangeSignal}, // a new value replaces the file, and sends SIGHUP
			},
			Run: intent.Run{Command: []string{"/opt/shop/bin/shop", "--key", intent.SecretPath("tls-key")}},
		})
	})
}

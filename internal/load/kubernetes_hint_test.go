package load

import "testing"

func FuzzFromYAML(f *testing.F) {
	f.Add([]byte("kind: Pod\nmetadata: { name: a }\nspec: { containers: [{ command: [a], env: [{ name: A, value: b }] }] }\n---\n{}"))
	f.Fuzz(func(t *testing.T, src []byte) {
		for _, app := range appsFromKubernetes(src) {
			if err := app.Validate(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

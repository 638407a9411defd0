package hcl_test

import (
	"fmt"
	"log"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

func ExampleParse() {
	in, err := hcl.Parse("web.hcl", []byte(`
app "web" {
  count = 3
  run { command = ["/usr/bin/web"] }
}`))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(in.Apps[0].Name, *in.Apps[0].Count)
	// Output: web 3
}

func ExamplePrint() {
	web := intent.App{Name: "web", Count: new(3), Run: intent.Run{Command: []string{"/usr/bin/web"}}}
	text, err := hcl.Print(intent.Intents{Apps: []intent.App{web}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(string(text))
	// Output:
	// app "web" {
	//   count = 3
	//   run {
	//     command = ["/usr/bin/web"]
	//   }
	// }
}

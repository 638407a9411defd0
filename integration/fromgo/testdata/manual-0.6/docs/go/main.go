package main

import (
	"context"
	"fmt"
	"log"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
)

func main() {
	ctx := context.Background()
	mesh, err := client.Connect(ctx, client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer mesh.Close()

	web := intent.App{
		Name:   "web",
		Run:    intent.Run{Command: []string{"python3", "-m", "http.server", "${port.http}"}},
		Ports:  map[string]intent.Port{"http": {}},
		Checks: []intent.Check{{Type: intent.CheckHTTP}},
	}
	change, err := mesh.Apply(ctx, client.Declaration{Intents: intent.Intents{Apps: []intent.App{web}}})
	if err != nil {
		log.Fatal(err)
	}
	result, err := change.Wait(ctx, 0) // 0: as long as ganglion apply waits
	if err != nil {
		log.Fatal(err)
	}
	for _, c := range result.Apps[0].Copies {
		fmt.Printf("http://%s:%d/\n", c.Addr, c.Ports["http"])
	}
}

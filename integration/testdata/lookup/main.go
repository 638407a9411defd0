// Lookup prints the first address that Go's own resolver finds for a name.
package main

import (
	"context"
	"fmt"
	"net"
	"os"
)

func main() {
	addrs, err := (&net.Resolver{PreferGo: true}).LookupHost(context.Background(), os.Args[1])
	if err != nil {
		os.Exit(1)
	}
	fmt.Println(addrs[0])
}

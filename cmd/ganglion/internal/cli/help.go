package cli

import (
	"strings"
	"sync"

	"github.com/spf13/cobra"
)

// disableCommandSorting makes the help list commands in the order in which they are added. cobra has only a global switch
// for that.
var disableCommandSorting = sync.OnceFunc(func() { cobra.EnableCommandSorting = false })

// examples maps a command to the arguments of the examples in its help. A command whose example needs more than its name
// and arguments sets Example itself.
var examples = map[string][]string{
	"dev":      {"--hosts 5"},
	"apply":    {"compose.yaml", "web.hcl", "shop.hcl --set shop --prune --var env=production"},
	"plan":     {"compose.yaml", "--lose box2"},
	"validate": {"compose.yaml"},
	"rollback": {"shop", "web --to 1f0e9a7c52d3"},
	"dismiss":  {"shop"},
	"delete":   {"shop", "notify/ops"},
	"status":   {"shop", "--check"},
	"why":      {"shop/web", "box2"},
	"logs":     {"shop -f", "web/0 --since 10m", "web --grep timeout --since 14:05 --until 14:10", "report --runs"},
	"events":   {"shop -f", "--since 1h 'host.*.failed'"},
	"ui":       {"--host root@box1"},
	"restart":  {"shop", "web/0"},
	"stop":     {"shop"},
	"start":    {"shop"},
	"scale":    {"web 5"},
	"move":     {"shop/db box2", "shop/db box2 --from-mirror"},
	"recover":  {"--lost box2,box3", "--from s3:s3.example.com/backups"},
	"drain":    {"box2 --move-data"},
	"reboot":   {"--all", "box2 --dry-run"},
	"upgrade":  {"dist/ganglion_*.deb"},
	"remove":   {"box2"},
	"join":     {"10.0.0.1 --token-file token"},
	"login":    {"box1 --token-file token"},
	"emit":     {"deployed"},
	"freeze":   {"--app shop --for 2h"},

	"secret set":      {"db-password", "tls-key <key.pem"},
	"secret generate": {"db-password", "session-key --replace"},
	"backup now":      {"shop"},
	"backup list":     {"shop/db"},
	"backup restore":  {"shop --at 2h", "shop/db --as staging/db"},
	"snapshot save":   {"mesh.snap"},
	"token create":    {"--uses 1 --host box4", "--role operator --can write --set shop"},
	"mesh set":        {"rebalance=on"},
}

// synonyms makes delete and remove aliases of each other, in subcommands only. At the top level they differ: delete is for
// declarations, and remove is for hosts.
var synonyms = map[string]string{"delete": "remove", "remove": "delete"}

// addExamplesAndAliases gives all commands below parent their examples and synonyms.
func addExamplesAndAliases(parent *cobra.Command) {
	for _, cmd := range parent.Commands() {
		path := cmd.CommandPath()
		if list := examples[strings.TrimPrefix(path, "ganglion ")]; list != nil {
			cmd.Example = "  " + path + " " + strings.Join(list, "\n  "+path+" ")
		}
		if other, ok := synonyms[cmd.Name()]; ok && parent.HasParent() {
			cmd.Aliases = append(cmd.Aliases, other)
		}
		addExamplesAndAliases(cmd)
	}
}

// Package pairs tests operations on data together with each other and with faults. A seed draws a
// history: some apps that keep ledgers, and overlapping operations and faults. The history is then
// healed, and judged by the ledgers and the disks alone:
//
//   - no acknowledged write is gone beyond what the mesh announced beforehand;
//   - a copy started on the newest data that could be reached;
//   - only a fault or a user has deleted the last copy of a write, or made data go missing;
//   - a singleton had one writer, and no directory had more writers than its app asks for;
//   - an app with one copy and data had no second process, unless a fault kept the mesh from stopping the first;
//   - an earlier program never started by itself on data that a failing one had changed;
//   - no copy was ready during its run.before, and a start that worked for a minute came to its end;
//   - a host with weeks of history repaired a copy at once after its boot;
//   - damage in a mirror was repaired, and no planned move made it the data of a copy;
//   - keep removed no backup with a write that no other backup has, and none of another mesh;
//   - a check found a repository that had lost its backups, and a restore from damaged files failed;
//   - a restore after the renaming of a volume brought back its ledger, or failed;
//   - keep removed no backup that was the last to pass its proof;
//   - a command on a project that was refused changed nothing, and one that left an app did not exit with 0;
//   - no advice gave an app older or emptier data than the mesh could reach;
//   - the mesh came to rest by itself, or by the first remedy that it printed;
//   - mirrors and backups work again, and nothing is left over.
//
// Each step asks through the command, the Go client or plain HTTP. These checks concern the operations themselves:
//
//   - a request that one of the three refuses gets the same refusal from the other two;
//   - after a success that the user has waited for, processes and files are as the command says: a stopped copy writes no
//     more, an applied release writes, a moved copy writes on its new host, and a backup has the last write;
//   - no command that a trouble, why, the status or a refusal advises is refused, also if another app has taken a static
//     port on the host of a mirror;
//   - only a request that can do harm is refused for a risk, and it goes on with the --accept that the refusal names;
//   - a deleted app whose data is on a sound host starts empty only if the user has accepted that.
//
// A ledger is in a volume of its app, a borrowed volume, a directory of the host, $STATE_DIR, or among the files
// of an image. The last two may begin empty after the loss of their host, and the last also after an update, a
// move or a crash loop.
//
// Histories run with whole agents in virtual time, and on real agents in make pairs. A seed repeats
// the draws, but not the scheduling of goroutines, so a failure may need several runs to show again.
package pairs

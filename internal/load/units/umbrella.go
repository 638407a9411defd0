package units

import (
	"errors"
	"path"
	"slices"
	"strings"
)

// checkUmbrella refuses a unit that only starts and stops others, and the units of Debian's PostgreSQL.
func (u *unitFile) checkUmbrella() error {
	var programs []string
	for _, st := range u.effective() {
		if words := strings.Fields(st.value); st.section == "Service" && isCommandKey(st.key) && len(words) > 0 {
			programs = append(programs, path.Base(strings.TrimLeft(words[0], "-@:+!")))
		}
	}

	onlyTrue := slices.Equal(slices.Compact(programs), []string{"true"})
	switch {
	case slices.Contains(programs, "pg_ctlcluster") && strings.HasPrefix(u.name, "postgresql@"), onlyTrue && u.name == "postgresql.service":
		return errors.New("it belongs to Debian's PostgreSQL, whose data no unit names; to move a cluster into an app, follow docs/from-systemd.md#debians-postgresql")
	case onlyTrue:
		return errors.New("its only command is true, so it only groups other units; convert those, which systemctl list-dependencies shows")
	}
	return nil
}

func isCommandKey(key string) bool {
	return hasAnyPrefix(key, "ExecCondition", "ExecStart", "ExecReload", "ExecStop")
}

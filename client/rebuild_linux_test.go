package client

import (
	"fmt"
	"testing"
)

func TestRebuildGivesResticOnlyItsVariables(t *testing.T) {
	repo, err := openRepository(RebuildRequest{Repository: "rest:https://backup.example.com/prod", Environ: []string{
		"AWS_SECRET_ACCESS_KEY=a=b", "RESTIC_REST_USERNAME=me", "RESTIC_REST_PASSWORD=p/w", "RESTIC_PASSWORD_COMMAND=x", "PATH=/bin", "USER=root",
	}})
	if err != nil {
		t.Fatal(err)
	}
	r := repo.(resticRepository)
	const want = "rest:https://me:p%2Fw@backup.example.com/prod map[AWS_SECRET_ACCESS_KEY:a=b RESTIC_REST_PASSWORD:p/w RESTIC_REST_USERNAME:me]"
	if got := fmt.Sprint(r.Location, " ", r.Env); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

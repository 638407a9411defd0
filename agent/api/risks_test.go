package api

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestManualListsEachKindOfRisk(t *testing.T) {
	page, err := os.ReadFile("../../docs/risks.md")
	if err != nil {
		t.Fatal(err)
	}
	var table strings.Builder
	for _, rule := range RiskRules() {
		effect := "warning"
		switch {
		case rule.Yes:
			effect = "refusal; `--yes` accepts it"
		case rule.Refuses:
			effect = "refusal"
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s |\n", rule.Kind, effect, rule.Summary)
	}
	if !strings.HasSuffix(string(page), "|---|---|---|\n"+table.String()) {
		t.Errorf("docs/risks.md must end with these rows:\n%s", &table)
	}
}

func TestYesAcceptsOnlyTheLossOfVolumesAndPrunedApps(t *testing.T) {
	var accepted []RiskKind
	for _, rule := range RiskRules() {
		if rule.Refuses && Refusal("apply", Accepting(NewRisks(rule.Kind, "db", "text"), nil, true)) == nil {
			accepted = append(accepted, rule.Kind)
		}
	}
	if want := []RiskKind{RiskVolumeFiles, RiskPruneData}; !slices.Equal(accepted, want) {
		t.Errorf("--yes accepts %v, want %v", accepted, want)
	}
}

func TestRisksAreReadFromTheListsOfAnOlderLeader(t *testing.T) {
	var resp ApplyResponse
	resp.AddRisks(slices.Concat(NewRisks(RiskDangling, "", "gone"), NewRisks(RiskBackupSetup, "", "save it"))...)
	want := resp.Risks
	if resp.Risks = nil; !slices.Equal(resp.AllRisks(), want) {
		t.Errorf("got %+v, want %+v", resp.AllRisks(), want)
	}
}

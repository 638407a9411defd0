package api

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

type (
	// Risk is a harm that a request may do, or a likely mistake in it.
	Risk = topology.Risk
	// RiskKind names a kind of risk. Users type it after --accept.
	RiskKind = topology.RiskKind
)

// RiskRules returns the table of risks.
func RiskRules() []RiskRule { return slices.Clone(riskRules) }

// RuleOf returns the row of a kind. For an unknown kind it returns the zero value.
func RuleOf(kind RiskKind) RiskRule {
	if i := slices.IndexFunc(riskRules, func(r RiskRule) bool { return r.Kind == kind }); i >= 0 {
		return riskRules[i]
	}
	return RiskRule{}
}

// NewRisks returns a risk of the kind for each text. app may be empty.
func NewRisks(kind RiskKind, app string, texts ...string) (risks []Risk) {
	for _, text := range texts {
		risks = append(risks, Risk{Kind: kind, App: app, Text: text, Refused: RuleOf(kind).Refuses})
	}
	return risks
}

// CheckAccept returns an error if a request accepts a kind that refuses nothing, which is probably a typing error.
func CheckAccept(kinds []RiskKind) error {
	for _, kind := range kinds {
		if !RuleOf(kind).Refuses {
			return Errorf(CodeInvalid, "accept %.40q: no risk of that kind refuses a request; give the kind that the refusal names", kind)
		}
	}
	return nil
}

// Accepting returns the risks with Refused cleared for the given kinds. yes also clears it for the kinds that --yes accepts.
func Accepting(risks []Risk, kinds []RiskKind, yes bool) []Risk {
	risks = slices.Clone(risks)
	for i, r := range risks {
		risks[i].Refused = r.Refused && !slices.Contains(kinds, r.Kind) && (!yes || !RuleOf(r.Kind).Yes)
	}
	return risks
}

// RefusedRisks returns the risks that refuse their request.
func RefusedRisks(risks []Risk) []Risk {
	return slices.DeleteFunc(slices.Clone(risks), func(r Risk) bool { return !r.Refused })
}

// KindsOf returns the kinds of the risks, each once.
func KindsOf(risks []Risk) (kinds []RiskKind) {
	for _, r := range risks {
		if !slices.Contains(kinds, r.Kind) {
			kinds = append(kinds, r.Kind)
		}
	}
	return kinds
}

// TextsOf returns the texts of the risks of one kind.
func TextsOf(risks []Risk, kind RiskKind) (texts []string) {
	for _, r := range risks {
		if r.Kind == kind {
			texts = append(texts, r.Text)
		}
	}
	return texts
}

// AcceptFlag returns the flag of the command that accepts the risks.
func AcceptFlag(risks ...Risk) string {
	var words []string
	for _, kind := range KindsOf(risks) {
		words = append(words, string(kind))
	}
	return "--accept " + strings.Join(words, ",")
}

// maxQuotedRisks bounds the message of a refusal. Error.Risks has them all.
const maxQuotedRisks = 8

// Refusal returns the error of an operation that has risks with Refused set, or nil.
func Refusal(operation string, risks []Risk) error {
	refused := RefusedRisks(risks)
	if len(refused) == 0 {
		return nil
	}

	var texts []string
	for _, r := range refused[:min(len(refused), maxQuotedRisks)] {
		texts = append(texts, r.Text)
	}
	if more := len(refused) - len(texts); more > 0 {
		texts = append(texts, fmt.Sprint(more, " more"))
	}
	flag := AcceptFlag(refused...)
	if len(RefusedRisks(Accepting(refused, nil, true))) == 0 {
		flag = "--yes or " + flag
	}
	return &Error{
		Code: CodeRejected, Risks: refused,
		Message: operation + ": " + strings.Join(texts, "; also, ") + "; nothing was changed; to go on anyway, say " + flag,
	}
}

// AddRisks adds risks to the response, and their texts to the lists of sentences.
func (r *ApplyResponse) AddRisks(risks ...Risk) {
	r.Risks = append(r.Risks, risks...)
	for _, risk := range risks {
		if list := RuleOf(risk.Kind).list; list != nil {
			*list(r) = append(*list(r), risk.Text)
		}
	}
}

// AllRisks returns Risks. A leader of release 0.6 sends only the lists of sentences, and the risks are then read from those.
func (r ApplyResponse) AllRisks() []Risk {
	if len(r.Risks) > 0 {
		return r.Risks
	}
	risks := NewRisks(RiskHostSetting, "", r.WorkerWarnings...)
	for _, rule := range slices.Backward(riskRules) { // a list that several kinds share counts as that of the warning
		if rule.list != nil {
			for _, text := range *rule.list(&r) {
				risks = append(risks, Risk{Kind: rule.Kind, Text: text})
			}
			*rule.list(&r) = nil
		}
	}
	return risks
}

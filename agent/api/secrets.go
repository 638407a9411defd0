package api

import "time"

// Secret is one element of GET /v1/secrets. It lacks the secret's value, which the API never returns to a user.
type Secret struct {
	Name      string         `json:"name"`
	Version   int            `json:"version"`   // the current version, which an apply gives to apps
	Set       time.Time      `json:"set"`       // when the current version was set, by the leader's clock
	Generated bool           `json:"generated"` // whether the mesh generated the value
	Lost      bool           `json:"lost"`      // the leader lacks the key to decrypt the value
	UsedBy    []SecretUse    `json:"used_by"`
	Earlier   []EarlierValue `json:"earlier,omitempty"`

	BackupTargets []string `json:"backup_targets,omitempty"` // the backup targets that use the secret's current value
	Notifies      []string `json:"notifies,omitempty"`       // the notify declarations that use it
	DNSHook       bool     `json:"dns_hook,omitempty"`       // the DNS hook of the ingress uses it

	OfSet string `json:"of_set,omitempty"` // the project with which the current value was applied
	// Project is the project for which the secret was set or applied.
	Project string    `json:"project,omitempty"`
	Until   time.Time `json:"until,omitzero"` // when an unused secret will be deleted; only for secrets applied with a project
}

// EarlierValue is an old version of a secret. No app uses this version any more, but a rollback of the secret can restore
// it.
type EarlierValue struct {
	Version int       `json:"version"`
	Until   time.Time `json:"until"`
}

// SecretUse says that an app runs with a version of a secret, or can be rolled back to it.
type SecretUse struct {
	App     string `json:"app"`
	Version int    `json:"version"`
}

// SeenSecret is a secret that a removed host could read.
type SeenSecret struct {
	Name      string `json:"name"`
	Generated bool   `json:"generated"` // its current value was made by the mesh
}

// SetSecretRequest is the body of POST /v1/secrets/{name}. Exactly one of Value, Generate and
// Rollback is set.
type SetSecretRequest struct {
	Value    []byte `json:"value,omitempty"`
	Generate bool   `json:"generate,omitempty"` // the leader makes a random value
	Rollback bool   `json:"rollback,omitempty"` // the previous value becomes current again
	To       int    `json:"to,omitempty"`       // the version to roll back to, instead of the previous one; needs Rollback

	// Replace lets Generate replace the value of a secret that exists. Without it, the secret keeps its value.
	Replace bool `json:"replace,omitempty"`
	// Accept lists the kinds of risks that do not refuse the request.
	Accept []RiskKind `json:"accept,omitempty"`

	IfMissing bool `json:"if_missing,omitempty"` // an existing secret keeps its value
	NoRollout bool `json:"no_rollout,omitempty"` // start no rollout; each app gets the new value when it is next applied

	// Project is the project that the secret is for; the secret's name begins with it. It decides who may set and use the
	// secret if names overlap: "staging-eu-admin" could be a secret of "staging" or of "staging-eu".
	Project string `json:"project,omitempty"`
}

// SetSecretResponse is the answer to a SetSecretRequest. Its Versions field has the apps that roll out the new value.
type SetSecretResponse struct {
	ApplyResponse
	Version int  `json:"version"`        // the secret's current version
	Kept    bool `json:"kept,omitempty"` // the value is unchanged: it was the same, or the request keeps an existing one
}

// SecretRolloutRequest is the body of POST /v1/secret-rollout. Each app that declares any of the secrets gets one new
// version with their current values.
type SecretRolloutRequest struct {
	Names []string `json:"names"`
}

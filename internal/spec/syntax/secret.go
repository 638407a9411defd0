package syntax

import "strings"

// SecretPlaceholder is the prefix of ${secret.NAME}, the placeholder for the path of a secret's file.
const SecretPlaceholder = "secret."

// SecretsDirEnv is the variable that holds the directory of a copy's secrets.
const SecretsDirEnv = "CREDENTIALS_DIRECTORY"

// PartValue is the last part of the placeholder ${secret.NAME.value}.
const PartValue = "value"

// ParseSecretValue returns the secret of a placeholder such as "secret.db-password.value". ok is
// false for any other placeholder.
func ParseSecretValue(placeholder string) (name string, ok bool) {
	rest, secret := strings.CutPrefix(placeholder, SecretPlaceholder)
	name, value := strings.CutSuffix(rest, "."+PartValue)
	return name, secret && value && CheckQualifiedName(name) == nil
}

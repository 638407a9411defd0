package units

import (
	"errors"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Risks returns a risk for each note that the user must accept. Its text names the unit and the line.
func (r Result) Risks() (risks []api.Risk) {
	for _, n := range r.Notes {
		if n.Risk != "" {
			risks = append(risks, api.NewRisks(n.Risk, AppName(n.Unit), Note{Unit: n.Unit, Line: n.Line, Text: riskTexts[n.Risk]}.String())...)
		}
	}
	return risks
}

var riskTexts = map[api.RiskKind]string{
	api.RiskLostProtection:     "this protection would be lost",
	api.RiskPasswordInArgument: "an argument looks like a password",
}

func (s *service) noteRisk(kind api.RiskKind, st setting, text string) {
	s.note(st, text)
	s.notes[len(s.notes)-1].Risk = kind
}

var (
	// passwordFlag matches an option whose next argument is a password.
	passwordFlag = lazyregexp.New(`(?i)^--?[\w.-]*(pass(word|wd|phrase)?|token|secret|api-?key)$`)
	// negatingFlag matches an option such as --no-password, which takes no argument.
	negatingFlag = lazyregexp.New(`(?i)^--?(no|skip|ask|without)-`)
	// mysqlProgram matches the programs that take a password as -pVALUE, and mysqlCall such a call in a script.
	mysqlProgram = lazyregexp.New(`(^|/)(mysql|mariadb)[\w-]*$`)
	mysqlCall    = lazyregexp.New(`\b(mysql|mariadb)[\w-]*\s([^|;&]*\s)?-p\S`)
	// optionName matches the beginning of an argument such as --password=VALUE.
	optionName = lazyregexp.New(`^[\w.-]+=`)
	// keyFile matches an argument that names the file of a key.
	keyFile = lazyregexp.New(`(?i)^[\w.-]*key=/[\w./-]+$`)
	// wordWithSecret matches a word whose password is a secret already.
	wordWithSecret = lazyregexp.New(`\S*\$\{` + syntax.SecretPlaceholder + `\S*`)
)

// hidePasswords replaces the passwords in the arguments of a command by secrets. They remain a risk, because the running
// program shows its arguments.
func (s *service) hidePasswords(c *command) error {
	for i := 1; i < len(c.words); i++ {
		word := c.words[i]
		plain := wordWithSecret().ReplaceAllString(word, "")
		isFlag := passwordFlag().MatchString(c.words[i-1]) && !negatingFlag().MatchString(c.words[i-1])
		followsFlag := isFlag && plain == word && word != "" && !strings.HasPrefix(word, "-")
		isForMySQL := len(plain) > len("-p") && strings.HasPrefix(plain, "-p") && slices.ContainsFunc(c.words[:i], mysqlProgram().MatchString)
		switch {
		case !followsFlag && !isForMySQL && !mysqlCall().MatchString(plain) && (!hasPassword(plain) || keyFile().MatchString(word)):
			continue
		case s.showsSecrets:
			s.noteRisk(api.RiskPasswordInArgument, c.setting, "an argument looks like a password, which is in this file, and which all users of the host can read")
			continue
		case plain != word:
			return errors.New("an argument has a password beside a secret variable; give that password a variable too, or use --secrets")
		case !followsFlag && !isForMySQL && strings.ContainsAny(word, " \t\n"):
			return errors.New("an argument has a password among other words; give the password a variable of its own, or use --secrets")
		}

		name, value := c.words[i-1], word
		prefix := ""
		if isForMySQL {
			name, prefix, value = "password", "-p", word[len("-p"):]
		} else if !followsFlag {
			prefix = optionName().FindString(word)
			name, value = prefix, strings.TrimPrefix(word, prefix)
		}
		if name == "" {
			name = "argument"
		}

		secret := s.secretName(s, name, value)
		if _, declared := s.app.Secrets[secret]; !declared {
			put(&s.app.Secrets, secret, intent.Secret{})
		}
		c.words[i] = prefix + intent.SecretValue(secret)
		found := "an argument looks like a password, which all users of the host can read"
		if !followsFlag && strings.Contains(value, "://") {
			found += "; the secret stands for the whole URL"
		}
		s.noteRisk(api.RiskPasswordInArgument, c.setting, found+"; before apply, run: ganglion secret set "+secret)
	}
	return nil
}

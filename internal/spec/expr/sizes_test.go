package expr

import (
	"errors"
	"testing"
)

type oneValue Value

func (v oneValue) Value(int) Value { return Value(v) }

func sizeVars(t testing.TB) *Vars {
	vars, err := NewVars([]Var{{"bytes", IntType}, {"text", StringType}})
	if err != nil {
		t.Fatal(err)
	}
	return vars
}

func TestSizeLiteralsInExpressionsEvaluateToBytes(t *testing.T) {
	vars := sizeVars(t)
	for src, value := range map[string]Value{
		"bytes == 2GiB":                   Int(2 << 30),
		"bytes == 1.5 gib":                Int(3 << 29),
		"bytes == .5GiB":                  Int(1 << 29),
		"bytes==500MB":                    Int(500e6),
		"bytes == 1KiB + 2*1MiB":          Int(1<<10 + 2<<20),
		"bytes == -1kB":                   Int(-1000),
		"'ü' != '' &&\n  bytes in [1TiB]": Int(1 << 40),
		"text == '2GiB'":                  String("2GiB"),
		`text == "a\"2GiB"`:               String(`a"2GiB`),
	} {
		c, err := vars.Compile(src)
		if err != nil {
			t.Errorf("%s: %v", src, err)
		} else if got := c.Eval(oneValue(value)); got.Truth != True || c.String() != src {
			t.Errorf("%s is %+v", c, got)
		}
	}
}

func TestErrorColumnIsCorrectAfterASizeLiteral(t *testing.T) {
	const src = "bytes > 2GiB && byts < 1"
	_, err := sizeVars(t).Compile(src)
	if bad, ok := errors.AsType[*Error](err); !ok || bad.Column != 17 || bad.Source != src {
		t.Errorf("%#v", err)
	}
}

func FuzzSizes(f *testing.F) {
	vars := sizeVars(f)
	f.Add("bytes > 2GiB && text != '1 kb'")
	f.Add("r'\\' == text || 99999999999TiB < bytes")
	f.Fuzz(func(t *testing.T, src string) {
		if c, err := vars.Compile(src); err == nil && c.String() != src {
			t.Errorf("%q became %q", src, c)
		}
	})
}

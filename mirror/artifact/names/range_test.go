package names

import (
	"strings"
	"testing"
)

func TestContains(t *testing.T) {
	for _, c := range []struct{ text, in, out string }{
		{"", "v0.0.1", ""},
		{" * ", "v9.0.0", ""},
		{">=v1.4.0 <v1.4.3", "v1.4.0 v1.4.2 v1.4.3-0.20260101000000-abcdefabcdef", "v1.4.3 v1.4.0-rc.1 v1.10.0"},
		{"< 1.4.3,>=\t1.4", "v1.4.0", "v1.4.3 v1.3.9"},
		{">v1.0.0<=v1.1.0", "v1.1.0", "v1.0.0 v1.1.1"},
		{">=v1.0.0 <=v1.0.0", "v1.0.0", "v1.0.1"},
		{"v1.2.0, v1.2.5", "v1.2.0 v1.2.5", "v1.2.1"},
		{"==v1.2.0 || >=v2", "v1.2.0 v2.0.0+incompatible", "v1.3.0"},
		{"v1.4.x !=v1.4.2", "v1.4.0 v1.4.9-rc.1", "v1.40.0 v1.4.2"},
		{"v1", "v1.9.0", "v10.0.0"},
		{"v1.0.0-x", "v1.0.0-x", "v1.0.0"},
	} {
		r, err := ParseRange(c.text)
		if err != nil {
			t.Fatal(err)
		}
		for want, list := range map[bool]string{true: c.in, false: c.out} {
			for v := range strings.FieldsSeq(list) {
				if r.Contains(v) != want {
					t.Errorf("ParseRange(%q).Contains(%s) = %v", c.text, v, !want)
				}
			}
		}
	}
}

func TestMistakes(t *testing.T) {
	for _, s := range []string{"latest", "=>v1.0.0", "^1.2.3", "<", "v1 ||", ",", "<=v1.4", "<v1.0.0 >v2.0.0", ">=v1.0.0 <v1.0.0", "v1.0.0 >v2.0.0", "v1.0.0 - v2.0.0"} {
		if _, err := ParseRange(s); err == nil {
			t.Errorf("ParseRange(%q) succeeds", s)
		}
	}
}

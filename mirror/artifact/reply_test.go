package artifact

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"golang.org/x/mod/module"
)

func TestParseReply(t *testing.T) {
	const commit = "v0.0.0-20200101000000-0123456789ab"
	asOf := time.Unix(1, 0)

	for _, c := range []struct {
		name string
		op   Op
		body string
		want *Reply // nil for an invalid body
	}{
		{name: "an empty list", op: OpList, want: &Reply{Versions: []string{}}},
		{
			name: "a list with a commit and notes",
			op:   OpList,
			body: "v1.10.0\n" + commit + "\nv1.9.0\n#untagged v1.8.0\n#package true\n#retracted v1.7.0 v2.0.0 v1.6.0\n",
			want: &Reply{
				Versions:  []string{"v1.9.0", "v1.10.0"},
				Commit:    commit,
				Notes:     ListNotes{Untagged: []string{"v1.8.0"}, IsPackage: true},
				Retracted: RetractedNote{"v1.6.0", "v1.7.0"},
			},
		},
		{name: "a page", op: OpList, body: "<html>"},
		{name: "binary data", op: OpList, body: "v1.0.0\n\xff"},
		{name: "an info", op: OpLatest, body: `{"version": "v1.0.0"}`, want: &Reply{Info: RevInfo{Version: "v1.0.0"}}},
		{name: "an empty info", op: OpLatest},
		{name: "another major version", op: OpQuery, body: `{"Version":"v2.0.0"}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := ParseReply(Question{Op: c.op, Module: module.Version{Path: "example.com/m"}}, []byte(c.body), asOf)
			if c.want == nil {
				if !IsInvalidReply(err) || !errors.Is(err, ErrMalformed) {
					t.Errorf("got %+v, %v; want an invalid reply", got, err)
				}
				return
			}

			c.want.AsOf = asOf
			if err != nil || !reflect.DeepEqual(got, *c.want) {
				t.Errorf("got %+v, %v; want %+v", got, err, *c.want)
			}
		})
	}
}

package cli

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/replicate/cluster"
)

// podsView returns the view of the first member. After a name, * marks the leader, ! a member that
// is down, and ? a nonvoter.
func podsView(members string) (v cluster.View) {
	for s := range strings.FieldsSeq(members) {
		name := strings.TrimRight(s, "*!?")
		m := cluster.MemberView{ID: name, Name: name, Leader: strings.Contains(s, "*"), Alive: !strings.Contains(s, "!"), Voter: !strings.Contains(s, "?")}
		if m.Leader {
			v.Leader = name
		}
		v.Nodes = append(v.Nodes, m)
	}
	v.From = v.Nodes[0].ID
	return v
}

func TestShrink(t *testing.T) {
	for _, tt := range []struct{ name, members, args, changes, err string }{
		{"the leader leaves", "m-0 m-1 m-2*", "m 1 --yes", "transfer m-0, remove m-1, remove m-2", ""},
		{"dead voters first", "m-0* m-1 m-2!", "m 1 --yes", "remove m-2, remove m-1", ""},
		{"nonvoters first", "m-0? m-1 m-2 m-3* m-10?", "m 3 --yes", "transfer m-1, remove m-10, remove m-3", ""},
		{"other members stay", "m-0* m-1 m-eu-2 vm-3 4", "m 1 --yes", "remove m-1", ""},
		{"second run", "m-0*", "m 1 --yes", "", ""},
		{"a staying pod is down", "m-0* m-1! m-2 m-3 m-4", "m 3 --yes", "", "is down"},
		{"a staying pod has not joined", "m-0* m-2 m-3 m-4", "m 3 --yes", "", "not a member"},
		{"no voter stays", "m-0? m-1*", "m 1 --yes", "", "promote m-0"},
		{"no leader", "m-0 m-1! m-2!", "m 1 --yes", "", "no leader"},
		{"on a leaving pod", "m-1 m-0* m-2", "m 1 --yes", "", "remove itself"},
		{"wrong name", "m-0* m-1", "n 1 --yes", "", "no member is named"},
		{"zero", "m-0* m-1", "m 0 --yes", "", "at least 1"},
		{"unconfirmed", "m-0* m-1", "m 1", "", "m-1 and higher; add --yes"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := podsView(tt.members)
				var changes []string
				cmd := (&shrinker{
					view: func(context.Context) (cluster.View, error) { return v, nil },
					change: func(_ context.Context, verb, id string) error {
						changes = append(changes, verb+" "+id)
						if verb == "remove" {
							v.Nodes = slices.DeleteFunc(v.Nodes, func(m cluster.MemberView) bool { return m.ID == id })
							return errors.New("the response was lost")
						}
						for i := range v.Nodes {
							v.Nodes[i].Leader = v.Nodes[i].ID == id
						}
						return nil
					},
				}).command()
				cmd.SetArgs(strings.Fields(tt.args))
				cmd.SetOut(io.Discard)
				cmd.SetErr(io.Discard)
				err := cmd.ExecuteContext(t.Context())
				if (err == nil) != (tt.err == "") || err != nil && !strings.Contains(err.Error(), tt.err) {
					t.Errorf("error = %v, want %q", err, tt.err)
				}
				if got := strings.Join(changes, ", "); got != tt.changes {
					t.Errorf("changes = %q, want %q", got, tt.changes)
				}
			})
		})
	}
}

package catalog

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

func (o *office) setRead(name string, read ...string) EditCommand {
	return EditCommand{Name: name, Read: read, KeepsPublish: true, At: o.tick(), By: "root"}
}

func (o *office) wantPatterns(read, publish string, all ...held) {
	o.t.Helper()
	for _, h := range all {
		got := o.current(h)
		if strings.Join(got.Read, ",") != read || strings.Join(got.Publish, ",") != publish {
			o.t.Errorf("the %s token reads %q and publishes %q, want %q and %q", got.Kind, got.Read, got.Publish, read, publish)
		}
	}
}

func TestEditReachesEverySecretOfAToken(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	former, other := o.addCI("ci", day), o.addCI("other", day)
	login := o.issue(Personal, former, day)
	ci := o.rotate("ci", time.Hour)
	session := o.issue(Session, ci, time.Hour)
	changes, audits := o.catalog.TokenChanges(), len(o.audits())

	first := o.setRead("ci", "a.example")
	o.want(nil, first)
	o.want(nil, EditCommand{Name: "ci", Publish: []string{"p.example"}, KeepsRead: true, At: o.tick(), By: "root"})
	o.wantPatterns("a.example", "p.example", ci, former, login, session)
	o.wantPatterns(strings.Join(other.Read, ","), "", other)

	o.want(nil, o.setRead("ci", "a.example"))
	if got := len(o.audits()) - audits; got != 2 || o.catalog.TokenChanges() == changes {
		t.Errorf("two changes and a repetition made %d audit rows, or did not advance TokenChanges", got)
	}
	isFirst := func(a Audit) bool {
		return a.Action == ActionTokenEdit && strings.HasPrefix(a.Reason, "ci reads a.example, does not expire; before: reads ")
	}
	if all := o.audits(); !slices.ContainsFunc(all, isFirst) {
		t.Errorf("the audit log lacks the new and the former permissions: %v", all)
	}
	if faults := o.faults(); len(faults) > 0 {
		t.Errorf("fsck finds %v", faults)
	}
}

func TestLateRetryOfAnEditUndoesNoLaterOne(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	ci := o.addCI("ci", day)

	wide := o.setRead("ci", "*")
	o.apply(wide, o.setRead("ci", "a.example"), wide)
	o.wantPatterns("a.example", "", ci)
}

func TestEditWithTheLongestPatterns(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	ci := o.addCI("ci", day)

	for _, letter := range []string{"a", "é"} {
		longest := strings.Repeat(letter, maxTokenRead/len(letter))
		o.want(nil, o.setRead("ci", longest))
		o.want(artifact.ErrPolicy, o.setRead("ci", longest+letter))
		o.wantPatterns(longest, "", ci)
	}
	o.want(artifact.ErrPolicy, o.setRead("unknown", "a.example"))
}

func TestEditIsRefusedBelowItsLevel(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	ci, _ := newToken("ci")
	m.apply(ClusterCommand{"C"}, LevelCommand{editLevel - 1, "N"}, TokenCommand{ci})

	if err := m.apply(EditCommand{Name: "ci", At: tokenTime, By: "root"})[0].Err; !errors.Is(err, ErrInvalid) {
		t.Errorf("got %v, want %v", err, ErrInvalid)
	}
}

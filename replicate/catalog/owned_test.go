package catalog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

const (
	alice = "person alice@example.com"
	day   = 24 * time.Hour
)

// office is a catalog with a clock that each command advances by a second.
type office struct {
	*machine
	t   *testing.T
	now time.Time
}

// held is a token with its secret.
type held struct {
	Token
	secret string
}

func newOffice(t *testing.T) *office { return &office{tokenMachine(t), t, tokenTime} }

func (o *office) tick() time.Time {
	o.now = o.now.Add(time.Second)
	return o.now
}

// request returns the command by which the token from requests a new token.
func (o *office) request(kind TokenKind, from held, life time.Duration) (IssueCommand, string) {
	secret, hash := NewPersonalSecret()
	if kind == Session {
		secret, hash = NewSessionSecret()
	}
	t := Token{Kind: kind, Hash: hash, Created: o.tick(), Expires: o.now.Add(life).Truncate(time.Second)}
	c := IssueCommand{Token: t, Began: o.now}
	if from.secret != "" {
		c.From, c.FromHash = from.ID(), from.Hash
		c.Token.Admin = true // it gets the role only if from has it
	}
	return c, secret
}

func (o *office) want(want error, c Command) {
	o.t.Helper()
	if err := o.apply(c)[0].Err; !errors.Is(err, want) {
		o.t.Fatalf("%T: %v, want %v", c, err, want)
	}
}

func (o *office) commit(c Command, secret string) held {
	o.t.Helper()
	o.want(nil, c)
	return o.current(held{secret: secret})
}

func (o *office) current(h held) held {
	o.t.Helper()
	t, err := o.catalog.TokenOf(o.t.Context(), h.secret)
	if err != nil {
		o.t.Fatal(err)
	}
	return held{t, h.secret}
}

func (o *office) signIn(owner string, admin bool, read ...string) held {
	o.t.Helper()
	c, secret := o.request(Session, held{}, 12*time.Hour)
	c.Token.Owner, c.Token.Admin, c.Token.Read = owner, admin, read
	return o.commit(c, secret)
}

func (o *office) issue(kind TokenKind, from held, life time.Duration) held {
	o.t.Helper()
	return o.commit(o.request(kind, from, life))
}

func (o *office) refuses(from held, kind TokenKind) {
	o.t.Helper()
	c, _ := o.request(kind, from, day)
	o.want(artifact.ErrPolicy, c)
}

func (o *office) addCI(name string, life time.Duration) held {
	o.t.Helper()
	t, secret := newToken(name, func(t *Token) { t.Created, t.Expires = o.tick(), o.now.Add(life).Truncate(time.Second) })
	return o.commit(TokenCommand{t}, secret)
}

func (o *office) rotate(name string, overlap time.Duration) held {
	o.t.Helper()
	t, secret := newToken(name, func(t *Token) { t.Created, t.Expires, t.Read = o.tick(), time.Time{}, nil })
	c := RotateCommand{Token: t, Overlap: int64(overlap / time.Second)}
	o.want(nil, c)
	return o.commit(c, secret) // a repeated command changes nothing
}

func (o *office) has(want bool, all ...held) {
	o.t.Helper()
	for i, h := range all {
		if _, err := o.catalog.TokenOf(o.t.Context(), h.secret); (err == nil) != want || !want && !errors.Is(err, fs.ErrNotExist) {
			o.t.Errorf("token %d (%s of %s): %v, want it there: %v", i, h.Kind, h.Holder(), err, want)
		}
	}
}

func (o *office) audits() []Audit {
	all, err := o.catalog.SearchAudits(o.t.Context(), AuditFilter{})
	if err != nil {
		o.t.Fatal(err)
	}
	return all
}

// faults returns the problems that fsck finds in the rows of owned tokens.
func (o *office) faults() (found []error) {
	if err := o.catalog.View(func(s Tx) error {
		k := &checker{tx: s, yield: func(err error) bool { found = append(found, err); return true }}
		return errors.Join(s.bucket(bucketOwned).ForEach(k.checkOwnedRow), s.bucket(bucketOwners).ForEach(k.checkOwnerRow))
	}); err != nil {
		o.t.Fatal(err)
	}
	return found
}

func TestSignInIsNoRule(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	var groups []string
	for i := range 500 {
		groups = append(groups, fmt.Sprint("gitlab.example.com/group", i))
	}
	before := o.catalog.TokenChanges()
	first := o.signIn(alice, true, groups...)
	c, secret := o.request(Personal, first, 30*day)
	c.Token.Owner, c.Token.Read = "person bob", []string{"*"}
	o.want(nil, c)
	laptop := o.commit(c, secret)
	if laptop.Person() != "alice@example.com" || !slices.Equal(laptop.Read, groups) || !laptop.Admin || laptop.Expired(o.now.Add(29*day)) {
		t.Errorf("the personal token is %.300v", laptop.Token)
	}
	var last held
	for range MaxSessions {
		last = o.signIn(alice, true, groups...)
	}
	o.has(false, first)
	o.has(true, laptop, last)
	if n := len(o.audits()); n != 0 || o.catalog.TokenChanges() != before {
		t.Errorf("sign-ins made %d audit rows, and %d changes of the tokens", n, o.catalog.TokenChanges()-before)
	}
	o.want(nil, UsedCommand{Day: 20_000, IDs: []string{laptop.ID()}})
	if o.current(laptop).Used.IsZero() {
		t.Error("the use of a personal token is not recorded")
	}
	c.From, c.FromHash = "", [32]byte{}
	o.want(artifact.ErrPolicy, c) // the same hash for another owner
}

func TestOwnedTokensNeedTheirLevel(t *testing.T) {
	t.Parallel()
	o := &office{newMachine(t), t, tokenTime}
	o.apply(ClusterCommand{"C"}, LevelCommand{blockLevel, "N"})
	ci := o.addCI("ci", day)
	c, _ := o.request(Session, ci, day)
	for _, c := range []Command{c, RevokeOwnedCommand{Owner: alice, At: o.now, By: "root"}, RotateCommand{Token: ci.Token}, SweepCommand{}} {
		if o.want(ErrInvalid, c); NeededLevel(c) != peopleLevel {
			t.Errorf("%T needs level %d", c, NeededLevel(c))
		}
	}
	o.want(nil, RevokeCommand{ID: ci.ID(), At: o.now, By: "root"})
}

func TestTokensCannotProlongThemselves(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	session := o.signIn(alice, false)
	o.refuses(session, Session)
	for _, root := range []held{o.addCI("ci", 3*day), o.issue(Personal, session, 3*day)} {
		chain := []held{root}
		for _, kind := range []TokenKind{Session, Personal, Session, Personal, Personal} {
			h := o.issue(kind, chain[len(chain)-1], 30*day)
			if chain = append(chain, h); !h.Expires.Equal(root.Expires) || h.Owner != root.Holder() {
				t.Errorf("a %s token from %s expires %v, its origin %v", kind, h.Owner, h.Expires, root.Expires)
			}
		}
		o.want(nil, RevokeOwnedCommand{Owner: root.Holder(), ID: chain[1].ID(), At: o.tick(), By: root.Holder()})
		o.has(true, chain[2:]...) // signing out leaves the tokens
		if root.Kind == CI {
			o.want(nil, RevokeCommand{ID: root.ID(), At: o.tick(), By: "root"})
		} else {
			o.want(nil, RevokeOwnedCommand{Owner: alice, ID: root.ID(), At: o.tick(), By: alice})
		}
		o.has(false, chain...)
		o.refuses(root, Session)
	}
	o.has(true, session)
	o.now = session.Expires
	o.refuses(session, Personal)
}

func TestFewerRightsShrinkOlderTokens(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	laptop := o.issue(Personal, o.signIn(alice, true, "a.com/hr", "a.com/shop/api", "b.com"), day)
	bob := o.signIn("person bob", true, "a.com/hr")
	before := o.catalog.TokenChanges()
	o.signIn(alice, false, "a.com/h", "a.com/shop", "b.com/docs", "c.com")
	if got := o.current(laptop); got.Admin || fmt.Sprint(got.Read) != "[a.com/shop/api b.com/docs]" {
		t.Errorf("the older token reads %v, admin %v", got.Read, got.Admin)
	}
	if a := o.audits(); len(a) != 1 || !strings.HasPrefix(a[0].Action, "token ") || o.catalog.TokenChanges() == before {
		t.Errorf("the loss of rights is no rule: %v", a)
	}
	o.signIn(alice, true, "*")
	if got := o.current(laptop); got.Admin || len(got.Read) != 2 || !o.current(bob).Admin || len(o.audits()) != 1 {
		t.Errorf("after a sign-in with more rights, the older token reads %v, admin %v", got.Read, got.Admin)
	}
}

func TestRevokePerson(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	session, other := o.signIn(alice, false), o.signIn(alice+".au", false)
	laptop := o.issue(Personal, session, day)
	o.want(fs.ErrNotExist, RevokeOwnedCommand{Owner: alice, ID: other.ID(), At: o.tick(), By: alice})
	begun, _ := o.request(Session, held{}, day)
	begun.Token.Owner = alice
	revoke := RevokeOwnedCommand{Owner: alice, At: o.tick(), By: "root"}
	o.want(nil, revoke)
	o.has(false, session, laptop)
	o.refuses(session, Personal)
	o.want(artifact.ErrPolicy, begun)
	back := o.signIn(alice, false)
	o.want(nil, revoke) // repeated
	o.has(true, other, back)
	if a := o.audits(); len(a) != 1 || a[0].Action != ActionTokenRevoke || len(o.faults()) > 0 {
		t.Errorf("the audit has %v, fsck finds %v", a, o.faults())
	}
}

func TestOwnersAreBounded(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	o.addCI("ci", day)
	session := o.signIn(alice, false)
	short := o.issue(Personal, session, time.Hour)
	var all []held
	for range MaxPersonal - 1 {
		all = append(all, o.issue(Personal, session, day))
	}
	o.refuses(session, Personal)
	o.now = short.Expires
	all = append(all, o.issue(Personal, session, day), session)
	o.has(false, short)
	for _, h := range all {
		o.want(nil, RevokeOwnedCommand{Owner: alice, ID: h.ID(), At: o.tick(), By: alice})
	}
	if a := o.audits(); len(a) != 1+len(all) || a[0].Action != "token add" || a[len(a)-1].Number != int64(1+len(all)) {
		t.Errorf("the audit has %d rows, from %v to %v", len(a), a[0], a[len(a)-1])
	}
}

func TestRotate(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	first := o.addCI("ci", 90*day)
	made := o.issue(Personal, first, 30*day)
	second := o.rotate("ci", day)
	end := o.now.Add(day).Truncate(time.Second)
	former := o.current(first)
	late := o.issue(Personal, former, 30*day)
	for _, h := range []held{former, o.current(made), late} {
		if !h.Expires.Equal(end) || h.Holder() != "token ci" || !slices.Equal(h.Read, first.Read) {
			t.Errorf("during the overlap until %v: %+v", end, h.Token)
		}
	}
	if !slices.Equal(second.Read, first.Read) || !second.Expires.IsZero() {
		t.Errorf("the new token is %+v", second.Token)
	}
	third := o.rotate("ci", 0)
	o.has(false, first, made, late, second)
	o.refuses(second, Session) // second has the same id as third
	fourth := o.rotate("ci", day)
	o.want(nil, RevokeCommand{ID: fourth.ID(), At: o.tick(), By: "root"})
	o.has(false, third, fourth)
}

func TestRotationKeepsExpiredSecret(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		level   int64
		overlap time.Duration
		isKept  bool
	}{{expiredLevel, day, true}, {expiredLevel, 0, false}, {expiredLevel - 1, day, false}} {
		o := &office{newMachine(t), t, tokenTime}
		o.apply(ClusterCommand{"C"}, LevelCommand{tt.level, "N"})
		old := o.addCI("ci", day)
		o.now = o.now.Add(2 * day)
		o.rotate("ci", tt.overlap)

		o.has(tt.isKept, old)
		if !tt.isKept {
			continue
		}
		if got := o.current(old); got.Kind != Rotated || !got.Expires.Equal(old.Expires) {
			t.Errorf("the former secret is %+v, want a rotated one that expired at %v", got.Token, old.Expires)
		}
	}
}

func TestSweep(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	session := o.signIn(alice, false)
	old, lasting := []held{o.addCI("old", day), o.issue(Personal, session, day)}, o.issue(Personal, session, 30*day)
	o.want(nil, RevokeOwnedCommand{Owner: "person bob", At: o.tick(), By: "root"})
	sweep := func(after time.Duration, want bool) {
		t.Helper()
		for _, want := range []bool{want, false} {
			if due, err := o.catalog.SweepIsDue(t.Context(), o.now.Add(after)); err != nil || due != want {
				t.Errorf("SweepIsDue after %v = %v, %v", after, due, err)
			}
			o.want(nil, SweepCommand{At: o.now.Add(after).Unix()})
		}
	}
	sweep(time.Hour, false)
	sweep(2*day, true)
	o.has(false, session)
	o.has(true, old...)
	sweep(9*day, true)
	o.has(false, old...)
	o.has(true, lasting)
	if found := o.faults(); len(found) > 0 || strings.Contains(dump(t, o.catalog), "bob\\x00") {
		t.Errorf("after the sweep: %v\n%s", found, dump(t, o.catalog))
	}
}

func TestFsckOfOwnedTokens(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	a, b := o.signIn(alice, false), o.signIn(alice, false)
	if err := o.catalog.Update(func(s Tx) error {
		return errors.Join(s.bucket(bucketOwned).Delete([]byte(a.ID())), s.bucket(bucketOwners).Delete(ownerKey(alice, b.ID())))
	}); err != nil {
		t.Fatal(err)
	}
	if found := o.faults(); len(found) != 2 {
		t.Errorf("fsck finds %v, want a missing token and a missing index row", found)
	}
}

func TestPersonName(t *testing.T) {
	t.Parallel()
	long, seen := strings.Repeat("a", 300), map[string]string{}
	for _, claim := range []string{
		"alice@example.com", "Alice@example.com", "\u0430lice@example.com", "alice@example.com ", "alice@example.com%20",
		"alice@example.com\u202e", "a\x00b", "a\nb", "\xff", "token ci", "<b>", "a,b", long, long + "b", PersonName(long),
	} {
		name := PersonName(claim)
		if other, ok := seen[name]; ok || !IsHolder(OwnerOf(name)) || strings.ContainsAny(name, " \x00\n<,") {
			t.Errorf("PersonName(%q) = %q, as for %q", claim, name, other)
		}
		seen[name] = claim
		if label := Label(claim); len(label) > maxLabel || !isPlain(label) {
			t.Errorf("Label(%q) = %q", claim, label)
		}
	}
	if IsHolder(OwnerOf(PersonName(""))) {
		t.Error("an empty claim is a person")
	}
}

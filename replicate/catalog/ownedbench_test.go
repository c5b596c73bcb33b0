package catalog

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"modmirror/mirror/auth"
)

type catalogVerifier struct{ *DB }

func (v catalogVerifier) Verify(ctx context.Context, secret string) (auth.Reader, error) {
	t, err := v.TokenOf(ctx, secret)
	return auth.Reader{Name: t.Holder(), Read: t.Read, Expires: t.Expires, Token: t.ID()}, err
}

// BenchmarkOnePerson and BenchmarkManyPeople measure all that tokens add to a hit: the check of a
// personal token. The clients take turns.
func BenchmarkOnePerson(b *testing.B)  { benchmarkPeople(b, 1, 1) }
func BenchmarkManyPeople(b *testing.B) { benchmarkPeople(b, 2000, 10) }

// benchmarkPeople gives each person a session and some personal tokens.
func benchmarkPeople(b *testing.B, people, tokens int) {
	m, now := tokenMachine(b), time.Now().UTC().Round(0)
	a := auth.New(auth.Config{Verifiers: []auth.Verifier{catalogVerifier{m.catalog}}, Changes: m.catalog.TokenChanges})
	var headers [][]string
	for i := range people {
		t := Token{Kind: Session, Owner: OwnerOf(fmt.Sprint("dev", i)), Read: []string{"example.com"}, Created: now, Expires: now.Add(time.Hour)}
		_, t.Hash = NewSessionSecret()
		cmds := []Command{IssueCommand{Token: t, Began: now}}
		for range tokens {
			secret, hash := NewPersonalSecret()
			cmds = append(cmds, IssueCommand{Token: Token{Kind: Personal, Hash: hash, Created: now, Expires: t.Expires},
				From: t.ID(), FromHash: t.Hash, Began: now})
			headers = append(headers, []string{"Bearer " + secret})
		}
		m.apply(cmds...)
	}
	r := &http.Request{Header: http.Header{}}
	check := func(i int) {
		r.Header["Authorization"] = headers[i%len(headers)]
		if err := a.May(r, "example.com/m"); err != nil {
			b.Fatal(err)
		}
	}
	for i := range headers {
		check(i)
	}
	for i := 0; b.Loop(); i++ {
		check(i)
	}
}

package fairshare

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
)

// take takes up to n slots for a client, without waiting.
func take(t *testing.T, p *Pool, client string, n int) (leave []func()) {
	for range n {
		if l, ok := p.Try(For(t.Context(), client)); ok {
			leave = append(leave, l)
		}
	}
	return leave
}

func TestShares(t *testing.T) {
	p := New(64)
	greedy := take(t, p, "greedy", 1000)
	if len(greedy) != 64 {
		t.Errorf("a client alone gets %d places of 64", len(greedy))
	}
	for _, client := range []string{"second", "third", "fourth", "fifth"} {
		want := 16
		if client == "fifth" {
			want = 0
		}
		if got := len(take(t, p, client, 1000)); got != want {
			t.Errorf("the %s client gets %d places, want %d", client, got, want)
		}
	}
	for _, leave := range greedy {
		leave()
	}
	if got := len(take(t, p, "fifth", 1000)); got != 16 {
		t.Errorf("a client beside three gets %d places of the 16 that are left", got)
	}

	p = New(64)
	for i := range 100 {
		take(t, p, fmt.Sprint(i), 1)
	}
	if p.Held() != 64 {
		t.Errorf("100 clients hold %d places of 64", p.Held())
	}
	p = New(64)
	if take(t, p, "", 1000); p.Held() != 64 || len(take(t, p, "client", 1)) != 0 {
		t.Error("what is done for nobody in particular has a share")
	}
}

// A freed slot goes to the first waiter that may have it. A canceled waiter leaks no slot.
func TestWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(1)
		leave, err := p.Take(For(t.Context(), "a"))
		if err != nil {
			t.Fatal(err)
		}
		got := make(chan string, 2)
		impatient, cancel := context.WithCancel(For(t.Context(), "b"))
		for _, ctx := range []context.Context{impatient, For(t.Context(), "c"), For(t.Context(), "d")} {
			go func() {
				if leave, err := p.Take(ctx); err == nil {
					got <- Client(ctx)
					leave()
				}
			}()
			synctest.Wait()
		}
		cancel()
		synctest.Wait()
		leave()
		if first, second := <-got, <-got; first != "c" || second != "d" {
			t.Errorf("places go to %s and %s", first, second)
		}
		synctest.Wait()
		if p.Held() != 0 || p.withinShares != 0 || len(p.held)+len(p.waiters) != 0 {
			t.Errorf("left over: %+v", p)
		}
	})
}

// Under random use, the counts stay correct and no limit is exceeded.
func TestCounts(t *testing.T) {
	p := New(8)
	var leave []func()
	for range 10_000 {
		if rand.IntN(2) == 0 {
			leave = append(leave, take(t, p, fmt.Sprint(rand.IntN(6)), 1)...)
		} else if n := len(leave); n > 0 {
			i := rand.IntN(n)
			leave[i]()
			leave[i] = leave[n-1]
			leave = leave[:n-1]
		}
		counted := 0
		for _, n := range p.held {
			counted += min(n, p.share)
		}
		if p.total != len(leave) || p.withinShares != counted || p.withinShares > 8 || p.total > 14 {
			t.Fatalf("%d places are taken, %d counted, want %d, %d", p.total, p.withinShares, len(leave), counted)
		}
	}
}

func TestStrictPoolKeepsEqualClientsEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewStrict(2)
		a, b := For(t.Context(), "a"), For(t.Context(), "b")
		leaveA, _ := p.Try(a)
		p.Try(b)

		served := make(chan string, 2)
		for _, ctx := range []context.Context{b, a} {
			go func() {
				if _, err := p.Take(ctx); err == nil {
					served <- Client(ctx)
				}
			}()
			synctest.Wait()
		}

		leaveA()
		if got := <-served; got != "a" {
			t.Errorf("the free slot went to %s, want a, which holds none", got)
		}
	})
}

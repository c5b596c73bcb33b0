package own

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/task"
)

// Monitor adds advice for operators and clients to the status of a DB. If a key is lost, no signer
// is running that could report a failure, so Monitor also watches for records that stay unsigned.
type Monitor struct {
	Read func(context.Context) (*Status, error) // returns the status without advice; see [DB.Status]

	// overdue is the size of the log at least stallTime ago. That many records should be signed by
	// now.
	overdue atomic.Int64
}

// stallTime is how long a record may remain unsigned before signing is considered stalled. It is
// long enough to allow for a leader election.
const stallTime = 5 * time.Second

// Run samples the size of the log every stallTime, so that Status can tell which records should be
// signed by now. It returns when ctx is done.
func (m *Monitor) Run(ctx context.Context) {
	for ctx.Err() == nil {
		st, _ := m.Read(ctx) // errors are reported by Monitor.Status instead
		task.Sleep(ctx, stallTime)
		if st != nil && ctx.Err() == nil {
			m.overdue.Store(st.Records)
		}
	}
}

// Status returns the result of Read, with Stalled and Advice filled in for each database.
func (m *Monitor) Status(ctx context.Context) (*Status, error) {
	overdue := m.overdue.Load()
	st, err := m.Read(ctx)
	if st == nil {
		return nil, err
	}

	healthyKey := ""
	for i := range st.Names {
		n := &st.Names[i]
		if n.State != Active {
			continue
		}

		n.Stalled = n.Signed < overdue
		if !n.Stalled && n.Lost == 0 {
			healthyKey = n.Key
		}
	}

	for i := range st.Names {
		st.Names[i].Advice = st.Names[i].advice(healthyKey)
	}
	return st, nil
}

// Warnings returns Problem and Advice as text.
func (n NameStatus) Warnings() (all []string) {
	// If a restore has permanently stopped this database, omit Problem. Advice says the same, and
	// also explains which database to use instead.
	ended := n.State == Inherited && len(n.Witnesses) == 0 && !n.InBucket
	if n.Problem != "" && !ended {
		all = append(all, n.Problem)
	}
	if n.Advice != "" {
		all = append(all, n.Advice)
	}
	return all
}

// advice tells the operator and the clients what to do if this checksum database has forked or no
// longer signs new records. The argument is the verifier key of a healthy database that clients
// could switch to, or "".
func (n NameStatus) advice(healthyKey string) string {
	switchAdvice := "the operator must create a key with a new name (modmirror sumdb key), and clients must set GOSUMDB to its value"
	if healthyKey != "" {
		switchAdvice = "the operator should retire it (modmirror sumdb retire " + n.Name + "), " +
			"and its clients must run: go env -w GOSUMDB=" + healthyKey
	}

	switch {
	case n.State == Inherited && n.InBucket:
		return "after a restore or recovery, a node with its key and --bucket must take over its records. " +
			"New private versions wait until then. If that is impossible, retire the name with modmirror sumdb retire"
	case n.State == Inherited && len(n.Witnesses) > 0:
		return "after a restore or recovery, it waits for its witnesses to confirm its last head. If they do not, " + switchAdvice
	case n.State == Inherited:
		return "it ended with a restore or recovery, and verifies no newer versions. Now " + switchAdvice
	case n.Lost > 0 && n.InBucket:
		return fmt.Sprintf("it has forked: a signed head of %d records is not in the log, because a data directory was rolled back or copied. "+
			"To keep GOSUMDB, run modmirror restore with the bucket. Otherwise %s", n.Lost, switchAdvice)
	case n.Lost > 0:
		return fmt.Sprintf("it has forked: a signed head of %d records is not in the log, because a data directory was rolled back or copied. Now %s",
			n.Lost, switchAdvice)
	case n.Stalled && n.InBucket:
		return "new records stay unsigned. Signing needs a quorum, a node with the key, the bucket, and a majority of the witnesses. " +
			"If the bucket is permanently lost, " + adviceUnbind + ". If the key is lost, " + switchAdvice
	case n.Stalled:
		return "new records stay unsigned. Signing needs a quorum, a node with the key, and a majority of the witnesses. If the key is lost, " + switchAdvice
	}
	return ""
}

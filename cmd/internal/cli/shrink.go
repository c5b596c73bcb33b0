package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/task"
	"modmirror/replicate/cluster"
)

// shrinker prepares a Kubernetes StatefulSet for scaling down.
//
// It makes one membership change at a time, chosen from a fresh view of the cluster. It keeps no
// state, so an interrupted run can be repeated. It changes nothing unless all pods that stay are
// live members. The leader checks each removal like any other: the quorum must remain, and the
// remaining voters must store all blobs.
type shrinker struct {
	view   func(context.Context) (cluster.View, error)
	change func(ctx context.Context, verb, id string) error // verb is "transfer" or "remove"

	removed []string // names of the members that this run has removed
}

// shrinkTimeout limits the whole command. It allows for leader elections, and for the delay until a
// Kubernetes NetworkPolicy lets a new pod connect. It is below Helm's default timeout of 5m.
const shrinkTimeout = 3 * time.Minute

func clusterShrinkCommand() *cobra.Command {
	var s shrinker
	cmd := s.command()
	c := client.Flags(cmd)
	s.view = c.View
	s.change = func(ctx context.Context, verb, id string) error {
		_, err := api.ChangeMembers.Call(ctx, c, api.MemberChange{Verb: verb, ID: id, By: client.Actor()})
		return err
	}
	return cmd
}

func (c *shrinker) command() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "shrink STATEFULSET REPLICAS",
		Short: "Remove members before scaling down a Kubernetes StatefulSet",
		Long: `Permanently remove the members named STATEFULSET-N where N is REPLICAS or higher. Run it on a pod
that stays. It transfers the leadership if necessary, retries for 3 minutes, and is safe to repeat.

The leader takes over the download history of each member that responds. For the others, see
modmirror cluster remove --help.`,
		Example: "  modmirror cluster shrink modmirror 3 --yes",
		Args:    cobra.ExactArgs(2),
	}

	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		replicas, err := strconv.Atoi(args[1])
		if err != nil || replicas < 1 {
			return config.Errorf("replicas %q: want the number of pods that stay, at least 1", args[1])
		}
		if !yes {
			return config.Errorf("this permanently removes the members %s-%d and higher; add --yes to confirm",
				args[0], replicas)
		}

		if err := c.shrink(cmd.Context(), statefulSet{name: args[0], replicas: replicas}, out); err != nil {
			return err
		}
		done := object{"statefulSet": args[0], "replicas": replicas, "removed": append([]string{}, c.removed...)}
		return out.result(done, "done: %s can be scaled to %d\n", args[0], replicas)
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm the removal")
	return cmd
}

func (c *shrinker) shrink(ctx context.Context, set statefulSet, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, shrinkTimeout)
	defer cancel()

	lastMessage := ""
	for {
		done, err := c.step(ctx, set, out)
		if done || isPermanent(err) {
			return err
		}

		if err != nil && err.Error() != lastMessage {
			lastMessage = err.Error()
			fmt.Fprintln(out, "retrying:", lastMessage)
		}

		// Wait even after a successful change, because the queried node may not have applied it
		// yet.
		if !task.Sleep(ctx, time.Second) {
			return fmt.Errorf("not finished, so do not scale down yet; check modmirror cluster status: %w",
				errors.Join(err, ctx.Err()))
		}
	}
}

// permanentError marks an error as permanent, so that the operation is not retried.
type permanentError struct{ error }

func isPermanent(err error) bool {
	return errors.Is(err, config.ErrUsage) || errors.Is(err, client.ErrNoMirror) ||
		errors.As(err, new(permanentError)) || errors.As(err, new(*fs.PathError)) // a credential file is unreadable
}

// step makes the next membership change, or reports that there is nothing left to do.
func (c *shrinker) step(ctx context.Context, set statefulSet, out io.Writer) (done bool, err error) {
	v, err := c.view(ctx)
	if err != nil {
		return false, err
	}

	verb, m, err := set.next(v)
	if err != nil {
		return false, err
	}
	if verb == "" {
		return true, nil
	}

	if err := c.change(ctx, verb, m.ID); err != nil {
		return false, err
	}

	if verb == "remove" {
		c.removed = append(c.removed, m.Name)
	}
	fmt.Fprintf(out, "%s: %s\n", verb, m.Name)
	return false, nil
}

// statefulSet is the name of a StatefulSet and its size after scaling down.
type statefulSet struct {
	name     string
	replicas int
}

// split divides the StatefulSet's members into those that stay and those that must leave. Cluster
// members outside the StatefulSet are in neither list.
func (t statefulSet) split(v cluster.View) (stay, leave []cluster.MemberView) {
	for _, m := range v.Nodes {
		suffix, ok := strings.CutPrefix(m.Name, t.name+"-")
		ordinal, err := strconv.ParseUint(suffix, 10, 31)
		if !ok || err != nil {
			continue
		}

		if int(ordinal) < t.replicas {
			stay = append(stay, m)
		} else {
			leave = append(leave, m)
		}
	}
	return stay, leave
}

// next chooses the next membership change, "transfer" or "remove". It returns an empty verb if
// there is nothing left to do.
func (t statefulSet) next(v cluster.View) (verb string, m cluster.MemberView, err error) {
	stay, leave := t.split(v)
	voter := slices.IndexFunc(stay, func(m cluster.MemberView) bool { return m.Voter })
	switch {
	case len(stay)+len(leave) == 0:
		return "", m, permanentError{fmt.Errorf("no member is named %s-N; see modmirror cluster members", t.name)}
	case slices.ContainsFunc(leave, func(m cluster.MemberView) bool { return m.ID == v.From }):
		return "", m, permanentError{fmt.Errorf("%s would remove itself; run the command on %s-0",
			v.NameOf(v.From), t.name)}
	case v.Leader == "":
		// Without a leader the member list may be outdated, so do not act on it.
		return "", m, errors.New("the cluster has no leader")
	case len(leave) == 0:
		return "", m, nil
	case len(stay) < t.replicas || slices.ContainsFunc(stay, func(m cluster.MemberView) bool { return !m.Alive }):
		return "", m, errors.New("a pod that stays is down or is not a member")
	case voter < 0:
		return "", m, fmt.Errorf("no pod that stays is a voter; run modmirror cluster promote %s-0", t.name)
	case slices.ContainsFunc(leave, func(m cluster.MemberView) bool { return m.Leader }):
		return "transfer", stay[voter], nil
	}

	// Remove live voters last, because the quorum may depend on them. Also, the leader replaces a
	// removed voter by promoting a nonvoter, and might choose a nonvoter that is about to leave.
	first := slices.IndexFunc(leave, func(m cluster.MemberView) bool { return !m.Alive || !m.Voter })
	return "remove", leave[max(first, 0)], nil
}

package catalog

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// PipelineRun says that a version of the policy has the rules of the file that a caller keeps.
type PipelineRun struct {
	Caller string
	Policy int64
}

// Facts returns the facts of an entry with [ActionPolicyPipeline].
func (r PipelineRun) Facts() Facts {
	return Facts{Addresses: []string{fmt.Sprintf("%d/%s", r.Policy, r.Caller)}}
}

// LastRun returns the version of the policy of a caller's last [PipelineRun], or 0 if it has none.
func (r Policies) LastRun(ctx context.Context, caller string) (int64, error) {
	facts, err := r.reader.Facts(ctx, ActionPolicyPipeline)
	if err != nil {
		return 0, err
	}

	for _, address := range slices.Backward(facts.Addresses) {
		if version, by, _ := strings.Cut(address, "/"); by == caller {
			return strconv.ParseInt(version, 10, 64)
		}
	}
	return 0, nil
}

// Command check-history asks Porcupine whether a history of transactions is strictly serializable, which means
// linearizable with all their entries as one object. A compare-and-set is a transaction on one entry.
//
// It reads a JSON array of calls from standard input, and prints Ok, Illegal, or Unknown if the search took too long.
// For an illegal history it writes Porcupine's visualization to the file that its argument names.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchTimeout = 10 * time.Second

// entries has a value for each key. The empty string stands for an absent record, or a free claim.
type entries map[string]string

// A call finds Reads and applies Writes in one step. It is rejected if it finds anything else.
type call struct {
	Client   int
	BeginUs  int64
	EndUs    int64
	Reads    entries
	Writes   entries
	Rejected bool
	// Fence is that of a successful acquisition, and otherwise 0.
	Fence int
}

type store struct {
	Entries entries
	Fence   int
}

func (s store) step(c call) (bool, store) {
	for key, value := range c.Reads {
		if s.Entries[key] != value {
			return c.Rejected, s
		}
	}
	if c.Rejected || (c.Fence != 0 && c.Fence != s.Fence+1) {
		return false, s
	}
	next := store{maps.Clone(s.Entries), max(s.Fence, c.Fence)}
	maps.Copy(next.Entries, c.Writes)
	return true, next
}

func (s store) equal(other store) bool {
	return s.Fence == other.Fence && maps.Equal(s.Entries, other.Entries)
}

var model = porcupine.Model{
	Init:  func() any { return store{Entries: entries{}} },
	Step:  func(state, input, _ any) (bool, any) { return state.(store).step(input.(call)) },
	Equal: func(a, b any) bool { return a.(store).equal(b.(store)) },
	DescribeOperation: func(input, _ any) string {
		c := input.(call)
		if c.Rejected {
			return fmt.Sprintf("not %q", c.Reads)
		}
		return fmt.Sprintf("%q to %q", c.Reads, c.Writes)
	},
}

func main() {
	var calls []call
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&calls); err != nil {
		log.Fatal(err)
	}
	history := make([]porcupine.Operation, len(calls))
	for i, c := range calls {
		history[i] = porcupine.Operation{ClientId: c.Client, Input: c, Call: c.BeginUs, Return: c.EndUs}
	}
	result, info := porcupine.CheckOperationsVerbose(model, history, searchTimeout)
	if result == porcupine.Illegal {
		if err := porcupine.VisualizePath(model, info, os.Args[1]); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(result)
}

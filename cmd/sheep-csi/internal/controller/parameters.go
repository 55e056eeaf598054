package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/cmd/sheep-csi/internal/plugin"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/units"
)

// kubernetesPrefix begins the parameters that Kubernetes adds.
const kubernetesPrefix = "csi.storage.k8s.io/"

// parameters are those of a StorageClass and a VolumeAttributesClass. A zero field changes nothing.
type parameters struct {
	redundancy sheep.Policy
	class      *sheep.Class
	cache      *bool
	limit      admin.LimitRequest

	hyper, overNVMe bool   // only at the creation
	claim           string // NAMESPACE/NAME
}

// parseParameters parses the parameters of the two classes. The mutable ones win.
func parseParameters(fixed, mutable map[string]string) (p parameters, _ error) {
	for _, key := range []string{"hyper", plugin.Attach} {
		if _, ok := mutable[key]; ok {
			return p, status.Errorf(codes.InvalidArgument, "the parameter %s cannot change: set it in the StorageClass", key)
		}
	}
	for _, m := range []map[string]string{fixed, mutable} {
		for _, key := range slices.Sorted(maps.Keys(m)) {
			if err := p.set(key, m[key]); err != nil {
				return p, status.Errorf(codes.InvalidArgument, "the parameter %s=%q: %v", key, m[key], err)
			}
		}
	}
	if name := fixed[kubernetesPrefix+"pvc/name"]; name != "" {
		p.claim = fixed[kubernetesPrefix+"pvc/namespace"] + "/" + name
		p.claim = p.claim[:min(len(p.claim), sheep.MaxLabelValue)]
	}
	return p, nil
}

func (p *parameters) set(key, value string) (err error) {
	switch key {
	case "redundancy":
		if p.redundancy, err = sheep.ParsePolicy(value); err != nil {
			err = errors.New("use a number of copies, or an erasure code such as 4:2")
		}
	case "class":
		p.class = new(sheep.Class)
		if *p.class, err = sheep.ParseClass(value); err != nil {
			err = fmt.Errorf("use up to %d small letters, digits and hyphens, or none", sheep.MaxClass)
		}
	case "hyper":
		p.hyper, err = parseSwitch(value)
	case plugin.Attach:
		p.overNVMe, err = plugin.ParseAttach(value)
	case "cache":
		p.cache = new(bool)
		*p.cache, err = parseSwitch(value)
	case "iops":
		p.limit.IOPS = new(uint64)
		if *p.limit.IOPS, err = strconv.ParseUint(value, 10, 32); err != nil {
			err = errors.New("use a whole number, or 0 for no limit")
		}
	case "bandwidth":
		p.limit.Bandwidth = new(uint64)
		*p.limit.Bandwidth, err = units.Parse(strings.TrimSuffix(value, "i")) // 100Mi is 100M
	default:
		if !strings.HasPrefix(key, kubernetesPrefix) {
			err = errors.New("the driver knows redundancy, class, hyper, attach, cache, iops and bandwidth")
		}
	}
	return err
}

func parseSwitch(value string) (bool, error) {
	if value != "true" && value != "false" {
		return false, errors.New("use true or false")
	}
	return value == "true", nil
}

// policy returns the redundancy on the class.
func (p parameters) policy() sheep.Policy {
	if p.class == nil {
		return p.redundancy
	}
	return p.redundancy.On(*p.class)
}

// checkPolicy refuses a redundancy or a class for which the cluster lacks the nodes. dog only warns
// of that, but here nobody would read a warning: the pod would wait, or get other drives.
func (s *service) checkPolicy(ctx context.Context, p parameters) error {
	if p.policy() == (sheep.Policy{}) {
		return nil
	}
	_, err := s.cluster.Nodes().Room(ctx, p.policy())
	return err
}

// convert gives the data of a volume the redundancy and the class that p names.
func (s *service) convert(ctx context.Context, name string, p parameters) error {
	run := func(c *admin.Conversion, err error) error {
		if err == nil {
			_, err = c.Run(ctx, nil)
		}
		return err
	}
	err := s.checkPolicy(ctx, p)
	if err == nil && p.redundancy != (sheep.Policy{}) {
		err = run(s.cluster.Volumes().PrepareConversion(ctx, name, p.redundancy))
	}
	if err == nil && p.class != nil {
		err = run(s.cluster.Volumes().PrepareMove(ctx, name, *p.class, false))
	}
	return err
}

// tune gives a volume the limits and the use of the cache that p names.
func (s *service) tune(ctx context.Context, name string, p parameters) error {
	if p.limit != (admin.LimitRequest{}) {
		p.limit.Name = name
		if _, err := s.cluster.Volumes().SetLimit(ctx, p.limit); err != nil {
			return err
		}
	}
	switch {
	case p.cache == nil:
		return nil
	case *p.cache:
		return s.cluster.Caches().Enable(ctx, admin.Ref{Name: name})
	}
	return s.cluster.Caches().Disable(ctx, admin.Ref{Name: name})
}

// refuseParameters refuses the parameters of a class of snapshots, which has none.
func refuseParameters(m map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if !strings.HasPrefix(key, kubernetesPrefix) {
			return status.Errorf(codes.InvalidArgument, "the parameter %s is unknown: snapshots have none", key)
		}
	}
	return nil
}

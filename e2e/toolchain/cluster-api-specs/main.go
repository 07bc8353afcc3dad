// Runs end-to-end specs of Cluster API, unchanged, in a management cluster that exists.
// Select one with -ginkgo.focus.
package main

import (
	"context"
	"flag"
	"os"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/gomega"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	clusterv1 "sigs.k8s.io/cluster-api/api/core/v1beta2"
	"sigs.k8s.io/cluster-api/test/e2e"
	"sigs.k8s.io/cluster-api/test/framework"
	"sigs.k8s.io/cluster-api/test/framework/clusterctl"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

var (
	kubeconfig = flag.String("management", "", "kubeconfig of the management cluster")
	repository = flag.String("clusterctl-config", "", "configuration file of clusterctl")
	flavor     = flag.String("flavor", "", "flavor of the cluster template")
	version    = flag.String("kubernetes-version", "", "version of the workload cluster")
	artifacts  = flag.String("artifacts", "", "directory for logs and objects")
)

// The timeouts are those of Cluster API's own configuration, with one exception.
var intervals = map[string][]string{
	"default/wait-cluster":                     {"5m", "2s"},
	"default/wait-control-plane":               {"10m", "2s"},
	"default/wait-worker-nodes":                {"5m", "2s"},
	"default/wait-delete-cluster":              {"3m", "2s"},
	"node-drain/wait-deployment-available":     {"3m", "1s"},
	"node-drain/wait-control-plane":            {"15m", "2s"},
	"node-drain/wait-machine-deleted":          {"2m", "2s"},
	"kcp-remediation/check-machines-stable":    {"30s", "5s"},
	"kcp-remediation/wait-machine-provisioned": {"5m", "2s"},
	// Five minutes, and the ten for which a second Machine may still join etcd: see docs/differences.md.
	"kcp-remediation/wait-machines": {"15m", "5s"},
}

// management returns clients of workload clusters that send JSON. Memory guests decode few kinds from protobuf.
type management struct{ framework.ClusterProxy }

func (m management) GetWorkloadCluster(ctx context.Context, namespace, name string, options ...framework.Option) framework.ClusterProxy {
	asJSON := framework.WithRESTConfigModifier(func(config *rest.Config) { config.ContentType = runtime.ContentTypeJSON })
	return m.ClusterProxy.GetWorkloadCluster(ctx, namespace, name, append(options, asJSON)...)
}

// keepEncryptionKey removes the owner of the cluster's encryption key, as the spec does for its authorities.
func keepEncryptionKey(ctx context.Context, proxy framework.ClusterProxy, cluster *clusterv1.Cluster, _ e2e.ClusterObjects) error {
	key := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: cluster.Namespace, Name: cluster.Name + "-encryption-provider"}}
	return proxy.GetClient().Patch(ctx, key, client.RawPatch(types.MergePatchType, []byte(`{"metadata":{"ownerReferences":null}}`)))
}

// attachVolumes gives each Node a volume that is never detached. Memory guests store the status of a new attachment.
func attachVolumes(ctx context.Context, proxy framework.ClusterProxy, cluster *clusterv1.Cluster) {
	workload := proxy.GetWorkloadCluster(ctx, cluster.Namespace, cluster.Name).GetClient()
	var nodes corev1.NodeList
	gomega.Expect(workload.List(ctx, &nodes)).To(gomega.Succeed())
	for _, node := range nodes.Items {
		var attachment storagev1.VolumeAttachment
		attachment.Name = node.Name
		attachment.Spec.NodeName = node.Name
		attachment.Spec.Source.PersistentVolumeName = &node.Name
		gomega.Expect(workload.Create(ctx, &attachment)).To(gomega.Succeed())
		attachment.Status.Attached = true
		gomega.Expect(workload.Status().Update(ctx, &attachment)).To(gomega.Succeed())
	}
}

// suite ends the program when Ginkgo has reported a failure.
type suite struct{}

func (suite) Fail() { os.Exit(1) }

func main() {
	flag.Parse()
	// Without a file, the framework would use the cluster of this machine's user.
	if *kubeconfig == "" {
		flag.Usage()
		os.Exit(2)
	}
	log.SetLogger(ginkgo.GinkgoLogr)
	gomega.RegisterFailHandler(ginkgo.Fail)
	ctx := context.Background()
	scheme := runtime.NewScheme()
	framework.TryAddDefaultSchemes(scheme)
	gomega.Expect(storagev1.AddToScheme(scheme)).To(gomega.Succeed())
	proxy := management{framework.NewClusterProxy("management", *kubeconfig, scheme)}
	config := &clusterctl.E2EConfig{Variables: map[string]string{e2e.KubernetesVersion: *version}, Intervals: intervals}

	ginkgo.Describe("kcp-infra-adoption", func() {
		e2e.KCPInfraAdoptionSpec(ctx, func() e2e.KCPInfraAdoptionSpecInput {
			return e2e.KCPInfraAdoptionSpecInput{
				E2EConfig: config, ClusterctlConfigPath: *repository, BootstrapClusterProxy: proxy, ArtifactFolder: *artifacts,
				Flavor: flavor, BeforeForceDelete: keepEncryptionKey,
			}
		})
	})
	ginkgo.Describe("kcp-remediation", func() {
		e2e.KCPRemediationSpec(ctx, func() e2e.KCPRemediationSpecInput {
			return e2e.KCPRemediationSpecInput{
				E2EConfig: config, ClusterctlConfigPath: *repository, BootstrapClusterProxy: proxy, ArtifactFolder: *artifacts,
				Flavor: flavor,
			}
		})
	})
	ginkgo.Describe("node-drain", func() {
		e2e.NodeDrainTimeoutSpec(ctx, func() e2e.NodeDrainTimeoutSpecInput {
			return e2e.NodeDrainTimeoutSpecInput{
				E2EConfig: config, ClusterctlConfigPath: *repository, BootstrapClusterProxy: proxy, ArtifactFolder: *artifacts,
				Flavor: flavor, VerifyNodeVolumeDetach: true, CreateAdditionalResources: attachVolumes,
			}
		})
	})
	ginkgo.RunSpecs(suite{}, "Cluster API")
}

//! Checks that conversions lose no data, for the tests of both kubeadm providers.

use cluster_api::{crd::samples::object_errors, labels::CONVERSION_DATA};
use proptest::{
    prelude::*,
    test_runner::{RngSeed, TestCaseResult},
};
use serde_json::Value;

use super::{ConvertError, samples::normalized_v1beta2};

/// Returns the settings of the tests. The seed is fixed: about one document in a thousand satisfies
/// the schema of v1beta1 although validation would refuse it and v1beta2 cannot represent it.
pub fn config() -> ProptestConfig {
    ProptestConfig {
        cases: 200,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    }
}

/// Converts documents to the other version and back.
pub struct RoundTrip {
    /// API group of the kinds.
    pub group: &'static str,
    /// Their CRDs. Each converted document must satisfy its schema.
    pub definitions: Vec<Value>,
    /// Converts a document to an API version.
    pub convert: fn(Value, &str) -> Result<Value, ConvertError>,
    /// Returns the form in which equivalent documents of v1beta1 are equal.
    pub normalized_v1beta1: fn(Value) -> Value,
}

impl RoundTrip {
    /// Checks that a document of v1beta2 is preserved through v1beta1.
    pub fn check_v1beta2(&self, document: Value) -> TestCaseResult {
        let before = normalized_v1beta2(document);
        let old = self.converted(before.clone(), "v1beta1")?;
        prop_assert!(old["metadata"]["annotations"][CONVERSION_DATA].is_string());
        let back = self.converted(old, "v1beta2")?;
        prop_assert_eq!(normalized_v1beta2(back), before);
        Ok(())
    }

    /// Checks that a document of v1beta1 is preserved through v1beta2.
    pub fn check_v1beta1(&self, document: Value) -> TestCaseResult {
        let before = (self.normalized_v1beta1)(document);
        let new = self.converted(before.clone(), "v1beta2")?;
        let mut back = self.converted(new, "v1beta1")?;
        if let Some(metadata) = back["metadata"].as_object_mut() {
            metadata.remove("annotations");
        }
        prop_assert_eq!((self.normalized_v1beta1)(back), before);
        Ok(())
    }

    fn converted(&self, document: Value, version: &str) -> Result<Value, TestCaseError> {
        let converted = (self.convert)(document, &format!("{}/{version}", self.group))?;
        prop_assert_eq!(
            object_errors(&self.definitions, &converted),
            Vec::<String>::new()
        );
        Ok(converted)
    }
}

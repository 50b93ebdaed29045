//! `#[fenced_job]`: the attribute and the function, checked.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{Signature, Type};

use crate::{
    check::{
        body, lossy_calls,
        period::{self, ContextUse},
        pool_writes,
    },
    diag::Errors,
    function::{
        item::Item,
        params::{self, Params},
        signature::{self, Kind},
    },
    options::{JobOptions, Work, expression},
};

/// A job without mistakes in its signature.
pub(crate) struct Job {
    pub(crate) item: Item,
    pub(crate) options: JobOptions,
    /// The type behind the reference in the first parameter: `FenceCtx<…>`.
    pub(crate) context: Type,
    pub(crate) returns: Type,
    pub(crate) params: Params,
    /// `None` without a schedule.
    pub(crate) context_use: Option<ContextUse>,
}

impl Job {
    /// Returns the job, or the plain function if its signature has mistakes.
    pub(crate) fn parse(
        args: TokenStream,
        item: TokenStream,
        errors: &mut Errors,
    ) -> Result<Self, TokenStream> {
        let mut item_errors = Errors::default();
        let item = Item::parse(item, "fenced_job", &mut item_errors);
        let is_method = item.as_ref().is_ok_and(|item| item.sig.receiver().is_some());
        let options = JobOptions::parse(args, is_method, errors);
        errors.append(item_errors);
        let mut item = item?;
        options.policy.check_former_names(&item.sig.ident, errors);
        let Some((context, returns)) = check(&item.sig, errors) else {
            return Err(item.into_token_stream());
        };
        let has_schedule = matches!(options.work, Some(Work::Cron(..) | Work::Every { .. }));
        let is_stated = options.policy.required.is_some() || options.policy.has_catch_up();
        let context_use = has_schedule.then(|| period::context_use(&item, is_stated, errors));
        lossy_calls::refuse(&mut item, &options.krate, options.shared_key());
        body::refuse_in_job(&mut item);
        pool_writes::refuse(&mut item, &options.krate);
        let mut params = Params::without_context(&item.sig);
        // The constructor evaluates `generation`, which must see these names.
        for param in &mut params.list {
            if let (Some(value), Some(ident)) = (&options.generation, &param.ident)
                && expression::uses(value, param)
            {
                param.name = ident.clone();
            }
        }
        if let Some(lease) = &options.lease {
            lease.check(&params, errors);
            if lease.varies(&params) {
                options.policy.check_shared_start(errors);
            }
        }
        if let Some(Work::Once(key)) = &options.work {
            key.check_parameters(&params, errors);
            key.check_braces(&params, errors);
        }
        Ok(Self { item, options, context, returns, params, context_use })
    }
}

/// The types of the context and of the result, if the signature is without mistakes.
fn check(sig: &Signature, errors: &mut Errors) -> Option<(Type, Type)> {
    let mut mistakes = Errors::default();
    signature::check(sig, Kind::Job, &mut mistakes);
    let context = signature::first_parameter(sig, Kind::Job, &mut mistakes).cloned();
    let returns = signature::return_type(sig, Kind::Job, &mut mistakes).cloned();
    if let Some(returns) = &returns {
        params::check_return_type(returns, &mut mistakes);
    }
    let good = mistakes.is_empty();
    errors.append(mistakes);
    good.then_some((context?, returns?))
}

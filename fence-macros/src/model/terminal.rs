//! `#[terminal_write]`: the attribute and the function, checked.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{Signature, Type};

use crate::{
    check::{body, lossy_calls, pool_writes},
    diag::Errors,
    function::{
        item::Item,
        params::Params,
        signature::{self, Kind},
    },
    options::TerminalOptions,
};

/// A terminal write without mistakes in its signature.
pub(crate) struct Terminal {
    pub(crate) item: Item,
    pub(crate) options: TerminalOptions,
    pub(crate) returns: Type,
    /// All parameters, also the first one, the transaction.
    pub(crate) params: Params,
}

impl Terminal {
    /// Returns the terminal write, or the plain function if its signature has mistakes.
    pub(crate) fn parse(
        args: TokenStream,
        item: TokenStream,
        errors: &mut Errors,
    ) -> Result<Self, TokenStream> {
        let options = TerminalOptions::parse(args, errors);
        let mut item = Item::parse(item, "terminal_write", errors)?;
        let Some(returns) = check(&item.sig, errors) else {
            return Err(item.into_token_stream());
        };
        lossy_calls::refuse(&mut item, &options.krate, None);
        body::refuse_in_terminal(&mut item);
        pool_writes::refuse(&mut item, &options.krate);
        let params = Params::all(&item.sig);
        Ok(Self { item, options, returns, params })
    }
}

/// The type of the result, if the signature is without mistakes.
fn check(sig: &Signature, errors: &mut Errors) -> Option<Type> {
    let mut mistakes = Errors::default();
    signature::check(sig, Kind::Terminal, &mut mistakes);
    signature::first_parameter(sig, Kind::Terminal, &mut mistakes);
    let returns = signature::return_type(sig, Kind::Terminal, &mut mistakes).cloned();
    let good = mistakes.is_empty();
    errors.append(mistakes);
    returns.filter(|_| good)
}

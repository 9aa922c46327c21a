//! `#[derive(Key)]`: lets a struct be a key of the store. Its encoding is that of its fields, one
//! after the other.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Data, DeriveInput, Error, Result};

pub(crate) fn derive(input: &DeriveInput) -> Result<TokenStream> {
    let ident = &input.ident;
    let fields = match &input.data {
        Data::Struct(data) if input.generics.params.is_empty() => &data.fields,
        Data::Struct(_) => return Err(Error::new_spanned(ident, "a key cannot be generic")),
        _ => {
            let text = "only a struct can derive `Key`; give each variant a string or a number, and use that";
            return Err(Error::new_spanned(ident, text));
        }
    };
    // For each field, collect the paths of its type's three methods. `__types` names the parts of a key, such as `u64`.
    // The paths get the span of the field's type, so that an error points to a field that cannot be a key.
    let mut encode = Vec::new();
    let mut decode = Vec::new();
    let mut types = Vec::new();
    for (member, field) in fields.members().zip(fields) {
        let ty = &field.ty;
        encode.push(quote_spanned!(ty.span()=> <#ty as ::quorate_guest::EncodeKey>::encode));
        // The field's name comes first, because these items form the struct literal in `decode` below.
        decode.push(quote_spanned!(ty.span()=> #member: <#ty as ::quorate_guest::Key>::decode));
        types.push(quote_spanned!(ty.span()=> <#ty as ::quorate_guest::Key>::__types));
    }
    let members = fields.members();
    Ok(quote! {
        #[automatically_derived]
        impl ::quorate_guest::EncodeKey for #ident {
            fn encode(&self, __out: &mut ::std::vec::Vec<u8>) {
                #(#encode(&self.#members, __out);)*
            }
        }

        #[automatically_derived]
        impl ::quorate_guest::Key for #ident {
            fn decode(__encoded: &mut &[u8]) -> ::core::option::Option<Self> {
                ::core::option::Option::Some(Self { #(#decode(__encoded)?),* })
            }

            fn __types() -> ::std::vec::Vec<::std::string::String> {
                let __fields: &[::std::vec::Vec<::std::string::String>] = &[#(#types()),*];
                __fields.concat()
            }
        }
    })
}

/** The release of Quorate that this copy of the library is from. `quorate module update-sdk` updates it. */
export const VERSION = "0.3.0";
